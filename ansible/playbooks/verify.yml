---
- name: Inspect
  ansible.builtin.import_playbook: common/inspect.yml

- name: Verify the cluster
  hosts: gamay
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  vars_files: [vars/api.yml]
  tasks:
    - name: Check the clocks
      ansible.builtin.import_tasks: tasks/check_clocks.yml

    - name: Check that the node runs its package and settings
      ansible.builtin.assert:
        that:
          - gamay_node.running
          - not gamay_node.interrupted
          - not gamay_node.needs_restart
          - gamay_node.packages.current == gamay_inventory.packages[gamay.package]
        fail_msg: The node is stopped or out of date. Run site, or rolling_upgrade for another package.
        quiet: true

    - name: Check the nodes and replicas, and query the tables
      vars:
        ansible_become: false
        ids: "{{ ansible_play_hosts | map('extract', hostvars, ['gamay_node', 'id']) }}"
      gamay.cluster.health:
        api: "{{ gamay_api }}"
        nodes: "{{ dict(ids | zip(ansible_play_hosts | map('extract', hostvars, ['gamay', 'url']))) }}"
        whole_cluster: true
        timeout: 30
      delegate_to: "{{ gamay_inventory.api_host }}"
      run_once: true

    - name: Check that the unit's exposure is at most 3.0
      ansible.builtin.command: systemd-analyze security --threshold=30 gamay.service
      check_mode: false
      changed_when: false

    - name: Check the kernel settings and limits
      ansible.builtin.command: gamay doctor --json --data-dir {{ gamay.data_dir }} --pid {{ gamay_node.pid }}
      check_mode: false
      changed_when: false
      register: doctor

    - name: Show the warnings
      vars:
        findings: "{{ (doctor.stdout | from_json).checks | selectattr('status', 'eq', 'warn') }}"
      ansible.builtin.debug:
        msg: "{{ findings | items2dict(key_name='name', value_name='fix') }}"
      when: findings | length > 0
