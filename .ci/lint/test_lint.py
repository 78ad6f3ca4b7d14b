"""Runs the real linters on a small project outside git: a fault fails in a new file and passes in an exempt one."""

import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent
PROJECT = {
    "Cargo.toml": '[package]\nname = "sample"\nversion = "0.1.0"\nedition = "2024"\n[workspace]\n',
    "Cargo.lock": 'version = 4\n[[package]]\nname = "sample"\nversion = "0.1.0"\n',
    "src/lib.rs": "pub mod faulty;\n",
    "main.py": "import faulty\n\nprint(faulty)\n",
    "cluster/frontend/console/tsconfig.json": '{"compilerOptions": {"noEmit": true, "types": []}, "include": ["src"]}',
    "cluster/frontend/console/src/main.ts": "export const one = 1;\n",
}
UNTYPED = "def same(x):\n    return x\n"
FAULTS = [
    ("rustfmt", "src/faulty.rs", "pub fn  spaced() {}\n"),
    ("clippy", "src/faulty.rs", "pub fn same(x: u8) -> bool {\n    x == x\n}\n"),
    ("ruff", "tests/faulty.py", "import os\n"),
    ("eslint", "cluster/frontend/console/test/faulty.ts", "const unused: number = 1;\n"),
    ("mypy", "faulty.py", UNTYPED),
    ("tsc", "cluster/frontend/console/src/faulty.ts", 'export const count: number = "one";\n'),
]


def lint(linter, path, source, exempt=""):
    with tempfile.TemporaryDirectory() as root:
        for name, text in (PROJECT | {path: source, ".ci/lint/exempt.txt": exempt}).items():
            Path(root, name).parent.mkdir(parents=True, exist_ok=True)
            Path(root, name).write_text(text)
        modules = "cluster/frontend/console/node_modules"
        Path(root, modules).symlink_to(HERE.parents[1] / modules)
        env = os.environ | {"CARGO_TARGET_DIR": f"{root}/target"}
        command = [sys.executable, HERE / "lint.py", linter]
        return subprocess.run(command, cwd=root, env=env, stdout=subprocess.PIPE, text=True)


class Lint(unittest.TestCase):
    def test_only_new_files_fail(self):
        for linter, path, source in FAULTS:
            with self.subTest(linter):
                new = lint(linter, path, source)
                self.assertEqual(new.returncode, 1, new.stdout)
                self.assertIn(path, new.stdout)
                exempt = lint(linter, path, source, exempt=path)
                self.assertEqual(exempt.returncode, 0, exempt.stdout)

    def test_tests_need_no_types(self):
        self.assertEqual(lint("mypy", "tests/faulty.py", UNTYPED).returncode, 0)

    def test_a_compile_error_is_never_exempt(self):
        done = lint("clippy", "src/faulty.rs", "pub fn one() -> u8 {}\n", exempt="src/faulty.rs")
        self.assertEqual(done.returncode, 1)
        self.assertIn("mismatched types", done.stdout)


if __name__ == "__main__":
    unittest.main()
