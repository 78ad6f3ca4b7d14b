---
# Read at each use, so that the token is never stored as a fact.
gamay_api:
  controllers: "{{ gamay_inventory.controllers.values() | list }}"
  ca: "{{ lookup('ansible.builtin.file', gamay_inventory.secrets_dir ~ '/ca.pem') }}"
  token: "{{ lookup('ansible.builtin.file', gamay_inventory.secrets_dir ~ '/admin.token') }}"
