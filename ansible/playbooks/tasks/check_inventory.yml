---
- name: Check the variables, packages and profiles
  gamay.cluster.check_inventory:
    required: "{{ required_variables | default([]) }}"
  run_once: true
  register: gamay_inventory
