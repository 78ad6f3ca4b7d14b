---
- name: Start the node
  ansible.builtin.systemd_service:
    name: gamay
    state: started
    daemon_reload: true

- name: Wait until the nodes serve
  gamay.cluster.health:
    api: "{{ gamay_api }}"
    nodes: "{{ dict(maintenance_nodes | zip(maintenance_urls)) }}"
    timeout: "{{ gamay.health_timeout }}"
    settle: "{{ gamay.settle_seconds }}"
  delegate_to: "{{ gamay_inventory.api_host }}"
  become: false
  run_once: true
  when: not ansible_check_mode

- name: End the claim
  gamay.cluster.claim:
    api: "{{ gamay_api }}"
    nodes: "{{ maintenance_nodes }}"
    reason: "{{ maintenance_reason }}"
    state: absent
  delegate_to: "{{ gamay_inventory.api_host }}"
  become: false
  run_once: true
