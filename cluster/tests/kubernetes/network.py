"""The test's private network, with stand-ins for the CNI plugin, kube-proxy and the cluster's DNS."""

import ipaddress
import itertools
import socket
import struct
import subprocess
import threading
from pathlib import Path

GATEWAY = "10.77.0.1"
SERVICES = "10.78.0.0/24"
DOMAIN = "cluster.local"


def run(*command, stdin=None, check=True, **options):
    done = subprocess.run(list(map(str, command)), input=stdin, capture_output=True, text=True, **options)
    if check and done.returncode:
        raise ChildProcessError(f"{command}: {done.stdout}{done.stderr}")
    return done


def resolver(namespace):
    return f"nameserver {GATEWAY}\nsearch {namespace}.svc.{DOMAIN} svc.{DOMAIN} {DOMAIN}\noptions ndots:5\n"


def inside(address):
    return ["nsenter", f"--net=/run/netns/{address}"]


class Network:
    def __init__(self, folder):
        assert not run("ip", "route", "show", "table", "all").stdout, "this needs a new network namespace"
        self.numbers, self.lock = itertools.count(1), threading.Lock()
        self.objects, self.names, self.sticky, self.rules = {"Service": {}, "EndpointSlice": {}}, {}, {}, ""
        Path("/run/netns").mkdir(exist_ok=True)
        run("mount", "-t", "tmpfs", "none", "/run/netns")
        (folder / "resolv.conf").write_text(resolver("default"))
        run("mount", "--bind", folder / "resolv.conf", "/etc/resolv.conf")
        # Without a fixed MAC address, a bridge changes it as ports come and go.
        run("ip", "-batch", "-", stdin=f"""link set lo up
            link add pods address 02:00:00:00:00:01 type bridge
            address add {GATEWAY}/16 dev pods
            link set pods up
            route add {SERVICES} dev pods""")
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        self.dns = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.dns.bind((GATEWAY, 53))
        threading.Thread(target=self.serve_names, daemon=True).start()

    def attach(self):
        """Creates a network namespace, named by an address that was never used before."""
        with self.lock:
            address = str(ipaddress.ip_address(GATEWAY) + next(self.numbers))
            run("ip", "-batch", "-", stdin=f"""netns add {address}
                link add v{address} type veth peer name eth0 netns {address}
                link set v{address} master pods up""")
        run(*inside(address), "ip", "-batch", "-", stdin=f"""link set lo up
            address add {address}/16 dev eth0
            link set eth0 up
            route add {SERVICES} via {GATEWAY}""")
        return address

    def detach(self, address):
        run("ip", "-batch", "-", stdin=f"link delete v{address}\nnetns delete {address}")

    def follow(self, api):
        api.watch("/api/v1/services", self.update)
        api.watch("/apis/discovery.k8s.io/v1/endpointslices", self.update)

    def update(self, event, changed):
        with self.lock:
            known = self.objects[changed["kind"]]
            known[changed["metadata"]["uid"]] = changed
            if event == "DELETED":
                del known[changed["metadata"]["uid"]]
            names, rules = {}, []
            for service in self.objects["Service"].values():
                self.route(service, names, rules)
            self.names = names
            self.install("\n".join(rules))

    def route(self, service, names, rules):
        name, namespace, spec = service["metadata"]["name"], service["metadata"]["namespace"], service["spec"]
        host, ready = f"{name}.{namespace}.svc.{DOMAIN}", []
        for part in self.objects["EndpointSlice"].values():
            owner = part["metadata"]["labels"]["kubernetes.io/service-name"], part["metadata"]["namespace"]
            if owner == (name, namespace):
                ready += [endpoint for endpoint in part["endpoints"] or [] if endpoint["conditions"]["ready"]]
        addresses = sorted(endpoint["addresses"][0] for endpoint in ready)
        if spec["clusterIP"] == "None":
            names[host] = addresses
            names.update({f"{pod['hostname']}.{host}": pod["addresses"] for pod in ready if "hostname" in pod})
            return

        names[host] = [spec["clusterIP"]]
        if spec["sessionAffinity"] == "ClientIP" and addresses:
            self.sticky[host] = self.sticky[host] if self.sticky.get(host) in addresses else addresses[0]
            addresses = [self.sticky[host]]
        # The gateway has none of the pods' ports, so it refuses the connection.
        choices = [f"{number} : {address}" for number, address in enumerate(addresses or [GATEWAY])]
        for port in spec["ports"]:
            target = f"numgen random mod {len(choices)} map {{ {', '.join(choices)} }} : {port['targetPort']}"
            rules.append(f"ip daddr {spec['clusterIP']} tcp dport {port['port']} dnat to {target}")

    def install(self, rules):
        if rules != self.rules:
            self.rules = rules
            run("nft", "-f", "-", stdin=f"""add table ip services
                flush table ip services
                table ip services {{
                    chain choose {{\n{rules}\n}}
                    chain from_pods {{ type nat hook prerouting priority -100; jump choose; }}
                    chain from_here {{ type nat hook output priority -100; jump choose; }}
                    chain hairpin {{ type nat hook postrouting priority 100; ct status dnat masquerade; }}
                }}\n""")

    def serve_names(self):
        while True:
            query, client = self.dns.recvfrom(512)
            labels, end = [], 12
            while query[end]:
                labels.append(query[end + 1 : end + 1 + query[end]].decode())
                end += 1 + query[end]
            found = self.names.get(".".join(labels).lower(), [])
            records = found if query[end + 1 : end + 3] == b"\0\1" else []
            reply = query[:2] + struct.pack("!5H", 0x8580 if found else 0x8583, 1, len(records), 0, 0)
            reply += query[12 : end + 5]
            for address in records:
                reply += struct.pack("!3HIH", 0xC00C, 1, 1, 5, 4) + socket.inet_aton(address)
            self.dns.sendto(reply, client)
