---
- name: Validate the inventory
  hosts: all
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  tasks:
    - name: Check the variables, packages and profiles
      gamay.cluster.check_inventory:
        required: "{{ required_variables | default([]) }}"
      run_once: true
      register: gamay_inventory
