DOCUMENTATION = """
module: check_inventory
short_description: Refuse an invalid inventory
description:
  - Checks every host of the group C(gamay), with its package and profile, and connects to none.
  - Returns the cluster-wide settings, the URLs of the C(controllers) and the SHA-256 digests of the C(packages).
author: The Gamay authors
options:
  required: {description: Variables that must be set., type: list, elements: str, default: []}
"""
