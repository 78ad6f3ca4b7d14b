---
- name: End the claim
  gamay.cluster.claim:
    api: "{{ gamay_api }}"
    nodes: "{{ maintenance_nodes }}"
    reason: "{{ maintenance_reason }}"
    state: absent
  delegate_to: "{{ gamay_inventory.api_host }}"
  vars: {ansible_become: false}
  run_once: true
