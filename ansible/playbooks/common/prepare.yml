---
# Tests all hosts, but changes only those without a working node. The others get change_pending, for roll.yml.
- name: Prepare the hosts
  hosts: "{{ target_hosts | default('gamay') }}"
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  vars_files: [../vars/api.yml]
  tasks:
    - name: Check the clocks
      ansible.builtin.import_tasks: ../tasks/check_clocks.yml

    - name: Check for another run
      ansible.builtin.import_tasks: ../tasks/check_interrupted.yml

    - name: Prepare the disks
      vars:
        storage_disks: "{{ gamay.disks }}"
        storage_path: "{{ gamay.volume }}"
      when: gamay.disks | length > 0
      block:
        - name: Check them
          ansible.builtin.import_role:
            name: gamay.cluster.storage
            tasks_from: check

        - name: Mount them
          ansible.builtin.include_role:
            name: gamay.cluster.storage
            tasks_from: mount
          when: storage_plan.pending and not gamay_node.running

    - name: Undo an interrupted change
      gamay.cluster.snapshot:
        state: restored
        data_dir: "{{ gamay.data_dir }}"
      when: gamay_node.interrupted and not gamay_node.running

    # A volume that was not mounted may hold a node.
    - name: Inspect the node again
      ansible.builtin.include_tasks: ../tasks/inspect_node.yml
      when: not gamay_node.running and (gamay_node.interrupted or storage_plan.pending | default(false))

    - name: Check the kernel settings
      ansible.builtin.import_role:
        name: gamay.cluster.host_tuning
        tasks_from: check

    - name: Check the node
      ansible.builtin.import_tasks: ../tasks/check_node.yml
      vars:
        check_selected: true
        check_installs: "{{ not gamay_node.id or not gamay_node.packages.current }}"

    - name: Note what is out of date
      ansible.builtin.set_fact:
        change_pending: >-
          {{ node_plan.pending or host_tuning_plan.pending or gamay_node.running and storage_plan.pending | default(false) }}

    - name: Provide a node that can start
      ansible.builtin.include_tasks: ../tasks/provide_node.yml
      when: not gamay_node.running and (change_pending or not gamay_node.id)
