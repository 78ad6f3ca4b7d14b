---
- name: Wait until the nodes serve
  gamay.cluster.health:
    api: "{{ gamay_api }}"
    nodes: "{{ dict(maintenance_nodes | zip(maintenance_urls)) }}"
    timeout: "{{ gamay.health_timeout }}"
    settle: "{{ gamay.settle_seconds }}"
  delegate_to: "{{ gamay_inventory.api_host }}"
  vars: {ansible_become: false}
  run_once: true
  when: not ansible_check_mode
  register: maintenance_health
