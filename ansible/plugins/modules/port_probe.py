from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.gamay.cluster.plugins.module_utils import ports

DOCUMENTATION = """
module: port_probe
short_description: Test that this host reaches the ports of other hosts
description:
  - A node or M(gamay.cluster.port_listener) must be listening. Ports that stay silent are returned as C(problems).
author: The Gamay authors
options:
  source: {description: This host with its C(name) and C(address)., type: dict, required: true}
  targets: {description: Hosts that also have C(peer_ports)., type: list, elements: dict, required: true}
"""


def main() -> None:
    options = {
        "source": {"type": "dict", "required": True},
        "targets": {"type": "list", "elements": "dict", "required": True},
    }
    module = AnsibleModule(options, supports_check_mode=True)
    source = module.params["source"]

    def test(name: str, address: str, port: str) -> str | None:
        problem = ports.probe(source["address"], address, port)
        return problem and f"{source['name']} cannot reach {port} of {name} ({address}): {problem}"

    with ThreadPoolExecutor(64) as pool:
        probes = [
            pool.submit(test, target["name"], target["address"], port)
            for target in module.params["targets"]
            for port in target["peer_ports"]
        ]
    module.exit_json(problems=[problem for probe in probes if (problem := probe.result())])


if __name__ == "__main__":
    main()
