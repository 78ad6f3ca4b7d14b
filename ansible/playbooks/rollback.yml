---
- name: Inspect
  ansible.builtin.import_playbook: common/inspect.yml

- name: Check the package
  hosts: gamay
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  tasks:
    - name: Refuse a package that the cluster has never run
      vars:
        histories: "{{ ansible_play_hosts | map('extract', hostvars, ['gamay_node', 'packages']) }}"
      ansible.builtin.fail:
        msg: No host has run {{ gamay.package }}. Set gamay_package to the package from before the upgrade.
      when:
        - gamay_inventory.packages[gamay.package] not in histories | map(attribute='current')
        - gamay_inventory.packages[gamay.package] not in histories | map(attribute='replaced') | combine

- name: Roll back
  ansible.builtin.import_playbook: common/replace_package.yml
