"""ansible-lint, and the validation of inventories. It connects to no host. Usage: static.py GAMAY"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

COLLECTION, GAMAY = Path(__file__).resolve().parents[1], os.path.abspath(sys.argv[1])
# The variables of one host, and the message that must follow the name of their file.
WRONG_HOSTS = {
    "gamay_options: {shards: 0}": "gamay_options.shards must be an integer from 1 to 4096",
    "gamay_options: {weight: true}": "gamay_options.weight must be an integer from 1 to 100000",
    "gamay_options: {shard: 2}": "gamay_options.shard is unknown; did you mean shards?",
    "gamay_options: {broker-port: 9000}": "gamay_options must have different ports",
    "gamay_zones: a": "gamay_zones is unknown; did you mean gamay_zone?",
    "gamay_zone: a b": "gamay_zone must be a string of 1 to 128 letters",
    "gamay_roles: [sever]": "gamay_roles[0] must be one of controller, broker, server",
    "gamay_address: 0.0.0.0": "gamay_address must be an IP address",
    "gamay_address: 192.0.2.300": "gamay_address must be an IP address, DNS name",
    "gamay_address: localhost": "gamay_address must be an IP address, DNS name",
    "gamay_package: missing.rpm": "gamay_package must be an RPM package",
    "gamay_host_tasks: missing.yml": "gamay_host_tasks must be the path of a file",
    "gamay_disks: [/dev/x, /dev/x]": "gamay_disks must be a list of 0 to 64 distinct items",
    "gamay_volume: /srv/..": "gamay_volume must be an absolute path",
    "gamay_deep_store: abfss://a@b.example/c": "gamay_deep_store must be file:///PATH or",
    "gamay_sku: huge": "gamay_sku must be a key of gamay_skus: server-64gb-ssd",
    "gamay_package: missing.deb": "gamay_package must be a Debian package",
    'gamay_environment: {KEY: "hunter2\\n"}': "gamay_environment.KEY must be one line",
    "host_tuning_sysctl: {vm.swappiness: [1]}": "host_tuning_sysctl.vm.swappiness must be a number",
    "gamay_profile: wrong.toml": "io.queue_depth",
}
WRONG_TOGETHER = {
    "gamay_address: 192.0.2.11": "gamay_address must differ from that of a1",
    "gamay_deep_store: s3://other": "gamay_deep_store must be the same on all hosts",
    "gamay_deep_store: gs://other/a": "gamay_deep_store must be the same on all hosts",
    "gamay_deep_store: abfss://a@b.dfs.core.windows.net/c": "gamay_deep_store must be the same on all hosts",
}
VALID = [
    "ansible_host: x.example.com",
    "gamay_address: bond0.12",
    "gamay_address: 192.0.2.0/24",
    "gamay_address: 192.0.2.0/24\ngamay_zone: '{{ ansible_local.rack.zone }}'",
    "gamay_address: '{{ ansible_facts.default_ipv4.address }}'",
    "gamay_options: {memory-mib: '{{ ansible_facts.memtotal_mb // 2 }}'}",
    "gamay_package: 'gamay.{{ ansible_facts.architecture }}.rpm'",
]
# Ansible does not say in which file these are.
UNDEFINED = {
    "gamay_sku: '{{ mistyped }}'": "gamay_sku cannot be evaluated: 'mistyped' is undefined",
    "gamay_uid: '{{ ansible_facts.user_uid }}'": "gamay_uid cannot be evaluated, and must not use facts",
}


def run(*command, cwd=None):
    streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    return subprocess.run(command, **streams, text=True, cwd=cwd)


def validate(cases, others=()):
    """Validates the example inventory with one more host for each case."""
    shutil.rmtree("inventory", ignore_errors=True)
    shutil.copytree(COLLECTION / "inventories/example", "inventory")
    Path("inventory/gamay_0.1.0-1_amd64.deb").write_text("!<arch>\n")
    Path("inventory/host_vars").mkdir()
    hosts = "".join(f"x{n} ansible_host=192.0.2.{100 + n} gamay_zone=a\n" for n in range(len([*cases, *others])))
    hosts += "bare ansible_host=192.0.2.99\n" if cases is WRONG_HOSTS else ""
    Path("inventory/more.ini").write_text(f"[gamay:children]\nmore\n[more]\n{hosts}")
    for number, variables in enumerate([*cases, *others]):
        Path(f"inventory/host_vars/x{number}.yml").write_text(variables)
    options = ["-i", "inventory/hosts.yml", "-i", "inventory/more.ini", "--connection=local", f"-egamay_cli={GAMAY}"]
    done = run("ansible-playbook", *options, "gamay.cluster.validate")
    assert bool(done.returncode) == bool(cases) and "hunter2" not in done.stdout, done.stdout
    assert ("more.ini: gamay_zone is not set" in done.stdout) == (cases is WRONG_HOSTS), done.stdout
    for number, message in enumerate(cases.values()):
        lines = [line for line in done.stdout.splitlines() if f"/x{number}.yml:1" in line.split(" ")[0]]
        assert any(message in line for line in lines), f"{message}\n{done.stdout}"
    print(f"ok   the example inventory with {len(cases)} mistakes", flush=True)
    return done.stdout


def check_become():
    """`ansible_become` in an inventory overrides the keyword `become`, but not a variable of the task."""
    for path in COLLECTION.rglob("*.yml"):
        for task in path.read_text().split("- name:"):
            if re.search("delegate_to: .*(localhost|api_host)", task) and "set_fact" not in task:
                assert "ansible_become: false" in task, f"{path}:{task}"


with tempfile.TemporaryDirectory() as folder:
    os.chdir(folder)
    os.environ.update(PATH=f"{sys.prefix}/bin:{os.environ['PATH']}", ANSIBLE_HOME=folder, LC_ALL="C.UTF-8")
    installed = shutil.copytree(COLLECTION, "collections/ansible_collections/gamay/cluster")
    lint = run("ansible-lint", "--nocolor", cwd=installed)
    assert lint.returncode == 0, lint.stdout
    print("ok  ", lint.stdout.strip().splitlines()[-1], flush=True)
    Path("wrong.toml").write_text('name = "wrong"\n[io]\nqueue_depth = 0\n')
    check_become()
    validate({}, VALID)
    validate(WRONG_TOGETHER)
    output = validate(WRONG_HOSTS, UNDEFINED)
    assert all(message in output for message in UNDEFINED.values()), output
