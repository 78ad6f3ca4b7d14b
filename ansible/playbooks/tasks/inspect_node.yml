---
- name: Inspect the node
  gamay.cluster.node_info:
    data_dir: "{{ gamay.data_dir }}"
    zone: "{{ gamay.zone }}"
    roles: "{{ gamay.roles }}"
  register: gamay_node
