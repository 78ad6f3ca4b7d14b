"""`make test-cloud-storage`. It runs in a network namespace with only loopback, so it cannot reach a real account."""

import argparse
import contextlib
import os
import subprocess
import sys
import time
from unittest import mock

from system.files.task_fixture import Site
from system.security.secure_node import SecureNode

from cloud_storage import deep_store, sources
from cloud_storage.azure import Azurite
from cloud_storage.gcs import MockGcs


def run(check, subject, store):
    started = time.monotonic()
    check(subject, store)
    print(f"ok   {store.scheme} {check.__name__} ({time.monotonic() - started:.1f} s)", flush=True)


@contextlib.contextmanager
def common_checks(gamay, store):
    """Yields a node for the checks of one kind of store."""
    sources.fill(store)
    with mock.patch.dict(os.environ, store.env):
        node = SecureNode(gamay, "--secure", f"--deep-store={store.scheme}://deep/single")
    with node:
        for check in (sources.commands, sources.tasks, sources.permissions, sources.pushes):
            run(check, Site(node), store)
        yield Site(node)
    for check in (deep_store.wrong_credentials, deep_store.lifecycle):
        run(check, gamay, store)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", required=True, type=os.path.abspath)
    parser.add_argument("--azurite", required=True, type=os.path.abspath, help="the azurite-blob program")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if not args.isolated:
        env = {name: value for name, value in os.environ.items() if name in ("PATH", "PYTHONPATH", "TMPDIR")}
        user = ["--map-root-user"] if os.geteuid() else []
        os.execvpe("unshare", ["unshare", "--net", *user, sys.executable, *sys.orig_argv[1:], "--isolated"], env)
    assert not subprocess.check_output(["ip", "-o", "address"]), "this is not an empty network namespace"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)

    with Azurite(args.azurite) as store, common_checks(args.gamay, store) as site:
        run(sources.azure_settings, site, store)
        with Azurite(args.azurite, oauth=True) as with_tokens:
            sources.fill(with_tokens)
            run(sources.azure_tokens, site, with_tokens)
    with MockGcs() as store, common_checks(args.gamay, store) as site:
        run(sources.google_settings, site, store)


if __name__ == "__main__":
    main()
