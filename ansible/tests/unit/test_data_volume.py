"""blkid, mdadm and mount are simulated here. `make test-numa` runs the real ones."""

import shutil
from pathlib import Path

from ansible_collections.gamay.cluster.plugins.modules import data_volume
from module_case import ModuleCase

MEMBER = "TYPE=linux_raid_member\nLABEL=any:gamay\nUUID=1"
VOLUME = "TYPE=xfs\nLABEL=gamay\nUUID=2"


class ReinstalledHost(ModuleCase):
    def setUp(self):
        super().setUp()
        self.redirect(data_volume, "FSTAB", "BLOCK_DEVICES")
        self.patch(Path, is_block_device=Path.exists, is_mount=lambda path: ["mount", str(path)] in self.commands)
        self.disks = [str(self.file(name)) for name in "abc"]
        self.signatures = dict.fromkeys(self.disks, MEMBER) | {"/dev/md127": VOLUME}

    def array(self, state, members):
        self.file("BLOCK_DEVICES/md127/md/array_state", state)
        for name in members:
            self.file(f"BLOCK_DEVICES/md127/slaves/{name}")

    def respond(self, program, *arguments):
        assert program != "mkfs.xfs" and "--create" not in arguments
        if program == "blkid":
            return 0, self.signatures[arguments[-1]], ""
        if "--stop" in arguments:
            shutil.rmtree(data_volume.BLOCK_DEVICES)
        if "--assemble" in arguments:
            if data_volume.BLOCK_DEVICES.exists() or len(arguments[2:]) < 3:
                return 1, "", "not enough to start the array"
            self.array("clean", "abc")

    def mount(self, count=3, **options):
        return self.call(data_volume, disks=self.disks[:count], path=self.folder / "volume", **options)

    def test_check_mode_asks_for_mdadm(self):
        self.missing_tools = {"mdadm"}
        assert self.mount(check=True)["missing_packages"] == ["mdadm"]
        assert {command[0] for command in self.commands} == {"blkid"}

    def test_a_stopped_array_is_assembled(self):
        assert self.mount()["changed"] and data_volume.FSTAB.read_text().startswith("UUID=2 ")

    def test_a_half_assembled_array_is_completed(self):
        self.array("inactive", "a")
        assert self.mount()["changed"]

    def test_too_few_disks(self):
        for count in (1, 2):
            self.mount(count, fails_with="Nothing was erased")
        self.array("clean", "abc")
        self.mount(2, fails_with="consists of a, b, c")

    def test_a_disk_that_is_not_of_this_array(self):
        for other in ("", VOLUME, MEMBER.replace("UUID=1", "UUID=3")):
            self.signatures[self.disks[0]] = other
            self.mount(fails_with="Nothing was erased")

    def test_a_foreign_array_is_not_assembled(self):
        self.signatures = dict.fromkeys(self.disks, MEMBER.replace("any:gamay", "gamay:home"))
        self.mount(fails_with="it holds linux_raid_member")
