---
# One step of gamay migrate, which holds the claim and validates the host afterwards.
- name: Inspect
  ansible.builtin.import_playbook: common/inspect.yml
  vars:
    # A repeated step may find the host reinstalled.
    allow_new_hosts: true

- name: Check the step
  hosts: gamay
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  vars_files: [vars/api.yml]
  tasks:
    - name: Refuse the step of another host
      ansible.builtin.import_tasks: tasks/await_migration_step.yml

- name: Test the host while its node still runs
  ansible.builtin.import_playbook: common/prepare.yml

- name: Migrate the host
  hosts: gamay
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  vars_files: [vars/api.yml]
  tasks:
    - name: Ask again just before the stop
      ansible.builtin.import_tasks: tasks/await_migration_step.yml

    - name: Stop the node
      ansible.builtin.systemd_service:
        name: gamay
        state: stopped
      when: gamay_node.running or gamay_node.packages.current != ''

    - name: Change the host
      block:
        - name: Maintain it
          ansible.builtin.import_tasks: tasks/maintain_host.yml
          vars:
            maintain_reboots: "{{ gamay.reboot }}"
            migration_action: "{{ migration_step.action }}"
      rescue:
        - name: Start the node again
          ansible.builtin.systemd_service:
            name: gamay
            state: started

        - name: Fail the step
          ansible.builtin.fail:
            msg: "The node runs again, but the step failed: {{ ansible_failed_result.msg | default('see above') }}"

    - name: Inspect the changed host
      ansible.builtin.import_tasks: tasks/inspect_node.yml

- name: Bring the node back
  ansible.builtin.import_playbook: common/deploy.yml
