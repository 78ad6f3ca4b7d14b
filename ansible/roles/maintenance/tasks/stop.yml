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
  become: false
  run_once: true

- name: Stop the node
  ansible.builtin.systemd_service:
    name: gamay
    state: stopped
