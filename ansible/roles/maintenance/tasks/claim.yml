---
- name: Obtain a maintenance claim
  gamay.cluster.claim:
    api: "{{ gamay_api }}"
    nodes: "{{ maintenance_nodes }}"
    reason: "{{ maintenance_reason }}"
    ttl: "{{ maintenance_seconds }}"
    existing: "{{ maintenance_existing }}"
    timeout: "{{ gamay.claim_timeout }}"
    allow_downtime: "{{ gamay.allow_downtime }}"
  delegate_to: "{{ gamay_inventory.api_host }}"
  vars: {ansible_become: false}
  run_once: true
  register: maintenance_claim
