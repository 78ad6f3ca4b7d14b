"""Tests the logic of the plugins on temporary files and loopback ports. Usage: python ansible/tests/unit [PATTERN]"""

import sys
import tempfile
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent

with tempfile.TemporaryDirectory() as folder:
    namespace = Path(folder, "ansible_collections/gamay")
    namespace.mkdir(parents=True)
    (namespace / "cluster").symlink_to(HERE.parents[1])
    sys.path.append(folder)
    unittest.main(None, argv=["unit", "discover", str(HERE), *(f"-k{pattern}" for pattern in sys.argv[1:])])
