"""The inventory of the test hosts, the playbooks, and clients of the cluster."""

import base64
import contextlib
import functools
import itertools
import json
import os
import re
import shutil
import signal
import ssl
import subprocess
import sys
import threading
import time
from pathlib import Path

from harness import Process, request, wait_for
from hosts import ADDRESSES, BYTECODE_CACHE
from system.packaging.packages import run

REPOSITORY = Path(__file__).resolve().parents[2]
CONTROLLERS, SERVERS = ["a1", "b1", "c1"], ["a2", "b2", "c2"]
MEMBERS = sorted(CONTROLLERS + SERVERS)
DATA = "/srv/gamay/data"
SNAPSHOT = "/var/lib/gamay-snapshot.json"
SECRET = "not-for-logs \"quoted\" 'too' back\\slash $HOME %n"
ENCODED_KEY = base64.b64encode(b"-----BEGIN PRIVATE").decode()
FLIGHTS = "SELECT origin, count(*) FROM flights GROUP BY origin ORDER BY origin"
BY_ORIGIN = [["EWR", 120835], ["JFK", 111279], ["LGA", 104662]]


def repackage(package, binary, result):
    """The same package around another binary, or around the text of a script."""
    tree = result.with_suffix("")
    run("dpkg-deb", "--raw-extract", package, tree)
    if binary.startswith("#!"):
        (tree / "usr/bin/gamay").write_text(binary)
    else:
        run("strip", "-o", tree / "usr/bin/gamay", binary)
        control = tree / "DEBIAN/control"
        if "libhwloc" in run("readelf", "--dynamic", binary):
            control.write_text(control.read_text().replace("Depends: ", "Depends: libhwloc15, "))
    run("dpkg-deb", "-Zzstd", "-z1", "--build", tree, result)
    shutil.rmtree(tree)


def changes(log):
    """The hosts and tasks that reported a change."""
    tasks = re.findall(r"^(?:TASK|RUNNING HANDLER) \[(?:\S+ : )?(.*)\] \*+\n((?:(?!TASK|RUNNING).*\n)*)", log, re.M)
    return {(host, task) for task, output in tasks for host in re.findall(r"^changed: \[(\w+)", output, re.M)}


class Deployment:
    def __init__(self, args, hosts):
        self.args, self.hosts, self.folder, self.sh = args, hosts, hosts.folder, hosts.sh
        self.secrets, self.inventory_file = self.folder / "secrets", self.folder / "hosts.json"

    def package(self, age):
        path = self.folder / f"{age}.deb"
        if not path.exists():
            repackage(self.args.package, self.args.old_gamay if age == "old" else self.args.gamay, path)
        return str(path)

    def crashing_package(self):
        """Its binary passes the checks, and fails only when the service starts it."""
        script = '#!/bin/sh\ncase "$*" in profile*) echo [] ;; *--help | *--check) echo --check ;; *) exit 1 ;; esac\n'
        repackage(self.args.package, script, self.folder / "crashing.deb")
        return self.folder / "crashing.deb"

    def write_inventory(self):
        def host(name):
            if name in SERVERS:
                return {"gamay_zone": name[0], "gamay_roles": ["server"], "gamay_sku": "loop-4g"}
            return {"gamay_zone": name[0], "gamay_roles": ["controller", "broker"]}

        connection = {
            "ansible_user": "deploy",
            "ansible_become": True,
            "ansible_pipelining": True,
            "ansible_ssh_private_key_file": f"{self.folder}/key",
            "ansible_ssh_common_args": f"-F none -o UserKnownHostsFile={self.folder}/known_hosts",
            "ansible_python_interpreter": "/usr/bin/python3",
        }
        settings = {
            "gamay_package": self.package("old"),
            "gamay_cli": self.args.gamay,
            "gamay_secrets_dir": str(self.secrets),
            "gamay_deep_store": "file:///mnt/deep",
            "gamay_skus": {"loop-4g": {"disks": ["/opt/data-disk"], "options": {"weight": 50}}},
            "gamay_options": {"shards": 1, "memory-mib": 1024},
            "gamay_environment": {"EXAMPLE_SECRET": SECRET},
            "gamay_batch_size": 2,
            "gamay_settle_seconds": 1,
            "gamay_health_timeout": 180,
            "gamay_job_timeout": 300,
            # One setting of the host's own network namespace, and plain files in place of sysfs.
            "host_tuning_sysctl": {"net.core.somaxconn": 5000},
            "host_tuning_sysfs": {"/opt/nvme*.scheduler": "none"},
        }
        addresses = {name: {"ansible_host": ADDRESSES[name]} for name in [*MEMBERS, "spare"]}
        inventory = {
            "all": {"hosts": addresses, "vars": connection},
            "gamay": {"hosts": {name: host(name) for name in MEMBERS}, "vars": settings},
            "gamay_monitoring": {"hosts": {"spare": {}}},
        }
        self.inventory_file.write_text(json.dumps(inventory))

    @contextlib.contextmanager
    def inventory(self):
        """Edits the group gamay."""
        inventory = json.loads(self.inventory_file.read_text())
        yield inventory["gamay"]
        self.inventory_file.write_text(json.dumps(inventory))

    @contextlib.contextmanager
    def variables(self, host=None, **variables):
        """Sets variables of a host, or of the group gamay, during the body."""
        before = self.inventory_file.read_text()
        with self.inventory() as group:
            (group["hosts"][host] if host else group["vars"]).update(variables)
        try:
            yield
        finally:
            self.inventory_file.write_text(before)

    @functools.cached_property
    def ansible(self):
        """Installs the collection as a user would, and returns Ansible's environment."""
        # As on a workstation, sudo does not work on the control node.
        sudo = self.folder / "bin/sudo"
        sudo.parent.mkdir(exist_ok=True)
        sudo.write_text("#!/bin/sh\necho 'sudo: a password is required' >&2\nexit 1\n")
        sudo.chmod(0o755)
        shutil.copy(BYTECODE_CACHE, sudo.parent)
        environment = {
            "PYTHONPATH": str(sudo.parent),
            "ANSIBLE_BECOME_ALLOW_SAME_USER": "true",
            "PATH": f"{sudo.parent}:{sys.prefix}/bin:{os.environ['PATH']}",
            "LC_ALL": "C.UTF-8",
            "ANSIBLE_HOME": f"{self.folder}/ansible",
            "ANSIBLE_FORKS": "8",
            "ANSIBLE_TIMEOUT": "60",
        }
        install = "ansible-galaxy collection install --force --offline".split()
        run(*install, REPOSITORY / "ansible", env=environment, stdin=subprocess.DEVNULL)
        return environment

    def command(self, name, *flags, **variables):
        """The playbook gets an /etc/hosts of its own, in place of DNS."""
        names = "".join(f"{address} {host}.gamay.test\n" for host, address in ADDRESSES.items())
        (self.folder / "names").write_text(f"127.0.0.1 localhost\n{names}")
        command = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', self.folder / "names"]
        command += ["ansible-playbook", "-vvv", "--diff", "-i", self.inventory_file, f"gamay.cluster.{name}", *flags]
        return [*map(str, command), *(f"--extra-vars=gamay_{key}={value}" for key, value in variables.items())]

    def interrupt(self, name, *flags, at, **variables):
        """Kills a playbook when it reaches a task."""
        command = self.command(name, *flags, **variables)
        with Process(self.folder / "interrupted.log").launch(command, env=self.ansible, start_new_session=True) as play:
            play.wait_for_output(rf"TASK \[(\S+ : )?{at}\]", wait_s=300)
            # Ansible passes SIGTERM on to its workers, which have sessions of their own.
            os.killpg(play.process.pid, signal.SIGTERM)
            play.process.wait(60)

    def play(self, name, *flags, fails_with=None, **variables):
        """Runs a playbook with its most revealing output, which must hold no secret."""
        command = self.command(name, *flags, **variables)
        path, started = self.folder / f"{time.strftime('%H%M%S')}-{name}.log", time.monotonic()
        with open(path, "w") as output:
            code = subprocess.call(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=self.ansible)
        log = path.read_text()
        errors = "\n".join(re.findall(r"^\[ERROR\].*(?:\n.+)*", log, re.M))
        assert bool(code) == bool(fails_with) and (fails_with or "") in errors, f"see {path}\n{errors[:3000]}"
        credentials = [*self.secrets.glob("admin.*"), *self.hosts.root("spare").glob("etc/prometheus/*.token")]
        secrets = [file.read_text().strip() for file in credentials]
        for secret in (SECRET.split()[0], "GAMAY_JOIN_TOKEN=", "PRIVATE KEY", ENCODED_KEY, *secrets):
            assert secret not in log, f"{path} shows a secret that starts with {secret[:6]}"
        outcome = f"stopped by {fails_with!r}" if code else f"{len(changes(log))} changes"
        print(f"     {' '.join([name, *flags])}: {outcome}, {time.monotonic() - started:.0f} s", flush=True)
        return log

    def client_environment(self):
        return os.environ | {
            "GAMAY_CONTROLLER": ",".join(f"https://{ADDRESSES[name]}:9000" for name in CONTROLLERS),
            "GAMAY_BROKER": ",".join(f"https://{ADDRESSES[name]}:8099" for name in CONTROLLERS),
            "GAMAY_CA_FILE": f"{self.secrets}/ca.pem",
            "GAMAY_TOKEN": (self.secrets / "admin.token").read_text().strip(),
        }

    def gamay(self, *arguments):
        command = [self.args.gamay, *arguments, "--json"]
        done = subprocess.run(command, env=self.client_environment(), capture_output=True, text=True, timeout=600)
        assert done.returncode == 0, done.stdout + done.stderr
        return json.loads(done.stdout)

    def ingest(self, sample, table):
        file = REPOSITORY / f"perf/data/nycflights13/{sample}.parquet"
        self.gamay("ingest", file, "--table", table, "--replication=3", "--rows-per-segment=60000", "--replace")

    def request(self, host, port, path, body=None):
        headers = {"Authorization": f"Bearer {(self.secrets / 'admin.token').read_text().strip()}"}
        url, tls = f"https://{ADDRESSES[host]}:{port}{path}", ssl.create_default_context(cafile=self.secrets / "ca.pem")
        return request("POST" if body else "GET", url, body, headers, tls=tls).checked().body

    def get(self, path):
        return json.loads(self.request("c1", 9000, path))

    def rows(self, broker, sql):
        response = json.loads(self.request(broker, 8099, "/query/sql", {"sql": sql}))
        if response["exceptions"] or response["partialResult"]:
            raise OSError(response["exceptions"])
        return response["resultTable"]["rows"]

    def nodes(self):
        return {node["hostId"]: node for node in self.get("/cluster/status")["nodes"]}

    def claims(self):
        return self.get("/maintenance/claims")["claims"]

    def live_state(self, names=MEMBERS):
        """Everything that a change may touch, by host."""
        files = f"/etc/gamay/* /etc/systemd/system/gamay.service.d/* /etc/*.d/*gamay.conf {DATA}/saved-flags.toml"
        files += " /proc/sys/net/core/somaxconn /etc/fstab /var/lib/gamay-*.json /usr/bin/gamay"
        return {name: self.sh(name, f"cksum {files}; stat -c '%n %U %a' {files}") for name in names}

    def await_scrapes(self, count):
        def scraped():
            query = "promtool query instant http://127.0.0.1:9090 'up == 1 and timestamp(up) > %d' || true"
            time.sleep(2)
            return self.sh("spare", query % started).count("=> 1") == count

        started = time.time()
        wait_for(f"Prometheus to scrape {count} nodes", scraped)

    def await_health(self):
        wait_for("a healthy cluster", lambda: self.get("/cluster/status")["healthy"])

    @contextlib.contextmanager
    def stopping(self, expected):
        """Exactly these nodes are stopped or restarted in the body."""

        def pids():
            return {name: self.sh(name, "systemctl show --property=MainPID gamay") for name in MEMBERS}

        before = pids()
        yield
        stopped = [name for name, pid in pids().items() if pid != before[name]]
        assert stopped == expected, stopped

    @contextlib.contextmanager
    def load(self):
        """Like a load balancer, it skips brokers that are not ready. It checks every result and never retries."""
        done, problems, latencies = threading.Event(), [], []

        def is_ready(broker):
            with contextlib.suppress(OSError):
                return self.request(broker, 8099, "/health/readiness")

        def query(brokers):
            while not done.wait(0.2):
                broker, started = next(filter(is_ready, itertools.islice(brokers, 3)), None), time.monotonic()
                try:
                    assert broker, "no broker is ready"
                    assert (rows := self.rows(broker, FLIGHTS)) == BY_ORIGIN, rows
                    latencies.append(time.monotonic() - started)
                except Exception as error:
                    problems.append(f"{time.strftime('%X')} {broker}: {error!r}")

        threads = [threading.Thread(target=query, args=[itertools.cycle(CONTROLLERS)]) for _ in range(2)]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            done.set()
            for thread in threads:
                thread.join()
        print(
            f"     {len(latencies)} correct queries, {len(problems)} failed, slowest {max(latencies):.2f} s", flush=True
        )
        assert len(latencies) >= 20 and not problems, problems[:5]
