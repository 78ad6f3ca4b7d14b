"""Starts `gamay` processes and talks to them, for the system tests, perf/ and ansible/tests. Standard library only."""

from harness.cluster import Cluster, Hosts, Playground, SeaweedFS, is_free, wait_for
from harness.node import Node, free_ports

__all__ = ["Cluster", "Hosts", "Node", "Playground", "SeaweedFS", "free_ports", "is_free", "wait_for"]
