import contextlib
import io
import json
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.testing import patch_module_args


class ModuleCase(unittest.TestCase):
    """Runs modules in this process. Their commands are not run, but recorded and passed to `respond`."""

    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.commands, self.missing_tools = [], set()

        def run_command(_, command, **options):
            self.commands.append(command.split() if isinstance(command, str) else command)
            return self.respond(*self.commands[-1]) or (0, "", "")

        def get_bin_path(_, name, **options):
            return None if name in self.missing_tools else name

        self.patch(AnsibleModule, run_command=run_command, get_bin_path=get_bin_path, log=mock.Mock())

    def respond(self, *command):
        return None

    def patch(self, target, **values):
        self.enterContext(mock.patch.multiple(target, **values))

    def redirect(self, target, *names):
        self.patch(target, **{name: self.folder / name for name in names})

    def file(self, name, content=""):
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(content)
        return path

    def call(self, module, fails_with=None, check=False, **arguments):
        arguments = json.loads(json.dumps(arguments, default=str)) | {"_ansible_check_mode": check}
        with patch_module_args(arguments), contextlib.redirect_stdout(io.StringIO()) as output:
            self.assertRaises(SystemExit, module.main)
        result = json.loads(output.getvalue())
        assert result.get("failed", False) == bool(fails_with) and (fails_with or "") in result.get("msg", ""), result
        return result
