DOCUMENTATION = """
module: check_inventory
short_description: Refuse an invalid inventory
description:
  - Checks every host of the group C(gamay), with its package and profile, and connects to none.
  - Returns the cluster-wide settings, the URLs of the C(controllers) and the SHA-256 digests of the C(packages).
  - Also returns the C(endpoints) of the hosts, those that C(need_facts), and those whose address is C(unresolved).
    What a run has found on such hosts is kept in C(gamay_secrets_dir), for the runs that do not contact them.
author: The Gamay authors
options:
  required: {description: Variables that must be set., type: list, elements: str, default: []}
"""
