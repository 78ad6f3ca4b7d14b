import ipaddress

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.gamay.cluster.plugins.module_utils import network

DOCUMENTATION = """
module: host_address
short_description: Find the address of a host by its DNS name, an interface or a subnet
description:
  - Returns the C(address), and the C(dns_name) if the selector is one.
  - IPv4 is preferred. It fails unless exactly one address of the host fits.
author: The Gamay authors
options:
  selector: {description: A DNS name or an interface or a subnet., type: str, required: true}
  resolved: {description: The addresses of the name. By default the host looks them up., type: list, elements: str}
"""


def main() -> None:
    options = {"selector": {"type": "str", "required": True}, "resolved": {"type": "list", "elements": "str"}}
    module = AnsibleModule(options, supports_check_mode=True)
    selector = module.params["selector"]
    local = network.local_addresses(module)
    dns_name = ""
    if "/" in selector:
        subnet = ipaddress.ip_network(selector, strict=False)
        matches = [address for address in local if ipaddress.ip_address(address) in subnet]
    elif selector in local.values():
        matches = [address for address, interface in local.items() if interface == selector]
    else:
        dns_name = selector.rstrip(".")
        matches = [address for address in module.params["resolved"] or network.look_up(selector) if address in local]
    matches = [address for address in matches if ":" not in address] or matches
    if len(matches) != 1:
        listed = ", ".join(f"{address} on {interface}" for address, interface in local.items())
        module.fail_json(
            f"{selector} matches {len(matches)} of this host's addresses: {listed}. Set gamay_address to select one.",
            unresolved=bool(dns_name) and not matches,
        )
    module.exit_json(address=matches[0], dns_name=dns_name)


if __name__ == "__main__":
    main()
