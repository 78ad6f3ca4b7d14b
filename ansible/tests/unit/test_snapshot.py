import hashlib
from unittest import mock

from ansible_collections.gamay.cluster.plugins.module_utils import node_files, package_history, packages
from ansible_collections.gamay.cluster.plugins.module_utils.package_history import History
from ansible_collections.gamay.cluster.plugins.modules import snapshot
from module_case import ModuleCase

OLD = hashlib.sha256(b"old").hexdigest()


class FailedUpgrade(ModuleCase):
    def setUp(self):
        super().setUp()
        self.redirect(snapshot, "SNAPSHOT")
        self.redirect(package_history, "FILE")
        self.patch(packages, install=mock.Mock(), UPLOADS=self.folder)
        self.patch(node_files, BINARY=self.file("gamay"), FLAGS=self.file("node.toml", "old"))
        self.package, self.setting = self.file("gamay.deb", "old"), self.file("setting", "a [b] c")
        self.file("version", "3 0.1.0")
        History(OLD).save()
        self.enter("saved", files=[node_files.FLAGS, self.folder / "added"], kernel_paths=[self.setting])
        for name in ("node.toml", "added", "setting"):
            self.file(name, "new")
        History("new", {OLD: 3}).save()

    def enter(self, state, **options):
        return self.call(snapshot, state=state, data_dir=self.folder, **options)

    def test_an_interrupted_restore_is_repeated(self):
        self.file("version", "3 0.2.0")
        packages.install.side_effect = [InterruptedError, None]
        self.assertRaises(InterruptedError, self.enter, "restored")
        assert self.enter("restored")["changed"] and not self.enter("restored")["changed"]
        assert packages.install.call_count == 2 and History.load() == History(OLD)
        assert (node_files.FLAGS.read_text(), self.setting.read_text()) == ("old", "b")
        assert not (self.folder / "added").exists()

    def test_a_snapshot_is_never_overwritten(self):
        self.enter("saved", fails_with="Another run")

    def test_a_finalized_upgrade_stays(self):
        self.file("version", "5 0.2.0")
        assert "finalized" in self.enter("restored")["obstacle"]
        assert node_files.FLAGS.read_text() == "new" and not packages.install.called

    def test_another_package_is_not_taken_for_the_previous_one(self):
        self.package.write_text("other")
        assert "rollback" in self.enter("restored")["obstacle"] and not packages.install.called
