"""The addresses of this host."""

import json
import socket

from ansible.module_utils.basic import AnsibleModule


def local_addresses(module: AnsibleModule) -> dict[str, str]:
    """The interface of each lasting address that other hosts could reach."""
    command = [module.get_bin_path("ip", required=True), "-json", "address"]
    return {
        address["local"]: link["ifname"]
        for link in json.loads(module.run_command(command, check_rc=True)[1])
        for address in link["addr_info"]
        if address["scope"] not in ("host", "link") and not address.get("temporary")
    }


def look_up(name: str) -> list[str]:
    try:
        return sorted({str(entry[4][0]) for entry in socket.getaddrinfo(name, None)})
    except (OSError, UnicodeError):
        return []
