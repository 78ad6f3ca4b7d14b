import unittest

from ansible_collections.gamay.cluster.plugins.module_utils import node_files


class ReleasedFormat(unittest.TestCase):
    """Other bytes than those of the first version of the collection would restart every deployed node."""

    def test_flags(self):
        text = node_files.format_flags({"zone": "a", "profile": "generic", "tags": ["x", "y"], "bulk-port": 1})
        assert text == '# Managed by Ansible.\nbulk-port = 1\ntags = ["x", "y"]\nzone = "a"\nprofile = "generic"\n'

    def test_environment(self):
        assert node_files.format_environment({"B": '\\"', "a": "$"}) == '# Managed by Ansible.\na="$"\nB="\\\\\\""\n'
