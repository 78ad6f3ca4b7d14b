---
- name: Complete the inventory
  vars:
    is_target: "{{ inventory_hostname in query('ansible.builtin.inventory_hostnames', target_hosts | default('gamay')) }}"
  block:
    - name: Gather facts
      ansible.builtin.setup:
        gather_subset: [all, "!facter", "!ohai"]
      become: true
      when: inventory_hostname in gamay_inventory.need_facts and is_target
      register: resolve_facts

    - name: Check the variables that use facts
      ansible.builtin.import_tasks: check_inventory.yml

    - name: Find the address
      gamay.cluster.host_address:
        selector: "{{ (hostvars[inventory_hostname] | gamay.cluster.settings).address }}"
      when: inventory_hostname in gamay_inventory.unresolved and is_target
      register: gamay_resolved

    - name: Check the addresses
      ansible.builtin.import_tasks: check_inventory.yml
