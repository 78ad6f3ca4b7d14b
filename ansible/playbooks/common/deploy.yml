---
- name: Deploy the nodes
  hosts: "{{ target_hosts | default('gamay') }}"
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  vars_files: [../vars/api.yml]
  force_handlers: true
  tasks:
    - name: Prepare the disks
      ansible.builtin.import_role:
        name: gamay.cluster.storage
      vars:
        storage_disks: "{{ gamay.disks }}"
        storage_path: "{{ gamay.volume }}"
      when: gamay.disks | length > 0

    # A volume that was not mounted may hold a node.
    - name: Inspect the node again
      ansible.builtin.import_tasks: ../tasks/inspect_node.yml

    - name: Tune the host
      ansible.builtin.import_role:
        name: gamay.cluster.host_tuning

    - name: Install and configure the service
      ansible.builtin.import_role:
        name: gamay.cluster.node

    - name: Join the cluster
      ansible.builtin.import_role:
        name: gamay.cluster.join
