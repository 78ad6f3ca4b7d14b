import errno

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.gamay.cluster.plugins.module_utils import ports

DOCUMENTATION = """
module: port_listener
short_description: Answer probes on the ports that a node will open
description:
  - Replaces the previous listener, and ends by itself after 30 minutes. Without O(ports) it only stops the listener.
  - Returns as C(problems) the ports that the node could not open.
author: The Gamay authors
options:
  address: {description: The address of the node., type: str, required: true}
  ports: {description: Such as V(udp/8098)., type: list, elements: str, default: []}
  pid: {description: The running node. It answers on the ports that it has already., type: int, default: 0}
"""


def main() -> None:
    options = {
        "address": {"type": "str", "required": True},
        "ports": {"type": "list", "elements": "str", "default": []},
        "pid": {"type": "int", "default": 0},
    }
    module = AnsibleModule(options)
    ports.stop_listener()
    address = module.params["address"]
    own = ports.held_by(module.params["pid"]) if module.params["pid"] else set()
    listeners, problems = [], []
    for port in module.params["ports"]:
        try:
            listeners.append(ports.bind(address, port))
        except OSError as error:
            if error.errno != errno.EADDRINUSE or port not in own:
                problems.append(f"cannot open {port} on {address}: {error.strerror}")
    if listeners:
        ports.start_listener(listeners)
    module.exit_json(problems=problems)


if __name__ == "__main__":
    main()
