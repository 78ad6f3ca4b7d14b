---
# Validates the inventory, and completes it with the facts and addresses that only the hosts know.
- name: Resolve the inventory
  hosts: all
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  tasks:
    - name: Check the inventory
      ansible.builtin.import_tasks: ../tasks/check_inventory.yml

    - name: Ask the hosts
      ansible.builtin.include_tasks: ../tasks/resolve_hosts.yml
      when: gamay_inventory.unresolved | length > 0
