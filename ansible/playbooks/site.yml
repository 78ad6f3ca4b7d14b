---
- name: Inspect
  ansible.builtin.import_playbook: common/inspect.yml
  vars:
    allow_new_hosts: true

- name: Deploy
  ansible.builtin.import_playbook: common/deploy.yml

- name: Find the nodes that run with old settings
  hosts: gamay
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  tasks:
    - name: Inspect the node again
      ansible.builtin.include_tasks: tasks/inspect_node.yml
      when: not gamay_node.running

    - name: Report another package
      ansible.builtin.debug:
        msg: This host does not run {{ gamay.package }}. Use the playbook rolling_upgrade to install it.
      when: gamay_node.packages.current not in ['', gamay_inventory.packages[gamay.package]]

- name: Change them batch by batch
  ansible.builtin.import_playbook: common/roll.yml
  vars:
    roll_selected: "{{ change_pending or gamay_node.needs_restart }}"
    roll_configures: true
    roll_tunes: true

- name: Monitor
  ansible.builtin.import_playbook: common/monitoring.yml
