"""Starts `gamay` processes and talks to them, for the system tests, perf/ and ansible/tests. Standard library only."""

from harness.client import HttpError, Reply, call, request
from harness.cluster import Cluster, Hosts, Playground, SingleNode
from harness.node import Node, supported_feature_level
from harness.ports import free_ports
from harness.process import Process
from harness.seaweedfs import SeaweedFS
from harness.wait import eventually, wait_for

__all__ = [
    "Cluster",
    "Hosts",
    "HttpError",
    "Node",
    "Playground",
    "Process",
    "Reply",
    "SeaweedFS",
    "SingleNode",
    "call",
    "eventually",
    "free_ports",
    "request",
    "supported_feature_level",
    "wait_for",
]
