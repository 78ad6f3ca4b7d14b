---
# Tests the settings on the hosts for which check_selected is true, with gamay_package if check_installs is.
- name: Test the settings
  ansible.builtin.import_role:
    name: gamay.cluster.node
    tasks_from: check
  vars:
    node_new_package: "{{ check_installs and gamay_node.packages.current != gamay_inventory.packages[gamay.package] }}"
  when: check_selected

- name: Find the hosts with new ports
  vars:
    all_hosts: "{{ ansible_play_hosts | map('extract', hostvars) | selectattr('node_plan.pending', 'defined') }}"
  ansible.builtin.set_fact:
    ports_new: >-
      {{ (all_hosts | selectattr('node_plan.new_endpoints') + all_hosts | rejectattr('gamay_node.id'))
         | map(attribute='inventory_hostname') | unique(case_sensitive=true) }}
  run_once: true

- name: Test the ports
  ansible.builtin.include_tasks: check_ports.yml
  when: ports_new | length > 0 and gamay.check_ports and not ansible_check_mode
