"""Creates and removes the hosts."""

import os

from deployment import MEMBERS, SERVERS


def up(cluster):
    cluster.hosts.destroy()
    cluster.hosts.create()
    os.chown(cluster.folder / "deep", 842, 842)
    for name in [*MEMBERS, "spare"]:
        cluster.hosts.boot(name, with_disk=name in SERVERS)
        cluster.sh(name, "echo '[mq-deadline] none' >/opt/nvme0.scheduler")
    cluster.write_inventory()


def down(cluster):
    cluster.hosts.destroy()
