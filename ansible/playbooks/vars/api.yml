---
# Read at each use, so that the token is never stored as a fact.
gamay_api:
  # Until its turn in a rolling change, a controller still has its previous address and port.
  controllers: >-
    {{ (gamay_inventory.controllers.values() | list
        + gamay_inventory.controllers | map('extract', hostvars) | selectattr('gamay_node.running', 'defined')
          | selectattr('gamay_node.running') | map(attribute='gamay_node.endpoints')
          | map('gamay.cluster.urls', ['controller']) | map(attribute='controller_url')) | unique }}
  ca: "{{ lookup('ansible.builtin.file', gamay_inventory.secrets_dir ~ '/ca.pem') }}"
  token: "{{ lookup('ansible.builtin.file', gamay_inventory.secrets_dir ~ '/admin.token') }}"
