---
- name: Inspect
  ansible.builtin.import_playbook: common/inspect.yml
  vars:
    required_variables: [gamay_maintenance, gamay_maintenance_zone]

- name: Find the zone's hosts
  hosts: gamay
  strategy: linear
  gather_facts: false
  tasks:
    - name: Group the hosts
      ansible.builtin.group_by:
        key: gamay_in_maintenance
      changed_when: false
      when: gamay.zone == gamay.maintenance_zone

- name: Begin or end the maintenance
  hosts: "{{ groups.gamay_in_maintenance | default('!all') }}"
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  vars_files: [vars/api.yml]
  tasks:
    - name: Stop or start the zone
      ansible.builtin.include_role:
        name: gamay.cluster.maintenance
        tasks_from: "{{ 'stop' if gamay.maintenance == 'begin' else 'start' }}"
      vars:
        maintenance_reason: Ansible zone maintenance
        maintenance_seconds: "{{ gamay.maintenance_seconds }}"
        maintenance_existing: renew
