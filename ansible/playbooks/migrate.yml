---
# One step of gamay migrate, which holds the claim and validates the host afterwards.
- name: Inspect
  ansible.builtin.import_playbook: common/inspect.yml
  vars:
    # A repeated step may find the host reinstalled.
    allow_new_hosts: true

- name: Migrate the host
  hosts: gamay
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  vars_files: [vars/api.yml]
  tasks:
    - name: Check for another run
      ansible.builtin.import_tasks: tasks/check_interrupted.yml

    - name: Wait until the host may stop
      gamay.cluster.migration_step:
        api: "{{ gamay_api }}"
        task: "{{ lookup('ansible.builtin.env', 'GAMAY_TASK') }}"
        host: "{{ inventory_hostname }}"
        timeout: "{{ gamay.job_timeout }}"
      delegate_to: "{{ gamay_inventory.api_host }}"
      vars: {ansible_become: false}
      register: migration_step

    - name: Stop the node
      ansible.builtin.systemd_service:
        name: gamay
        state: stopped
      when: gamay_node.running or gamay_node.packages.current != ''

    - name: Change the host
      ansible.builtin.import_tasks: tasks/maintain_host.yml
      vars:
        maintain_reboots: "{{ gamay.reboot }}"
        migration_action: "{{ migration_step.action }}"

    - name: Inspect the changed host
      ansible.builtin.import_tasks: tasks/inspect_node.yml

- name: Bring the node back
  ansible.builtin.import_playbook: common/deploy.yml
