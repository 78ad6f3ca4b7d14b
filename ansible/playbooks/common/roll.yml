---
# Restarts the hosts for which roll_selected is true, batch by batch. While their nodes are stopped:
#   roll_configures writes their settings, and roll_tunes those of the kernel and the volume;
#   roll_installs installs gamay_package;
#   roll_reboots maintains and reboots the hosts.
- name: Plan the restarts
  hosts: gamay
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  tasks:
    - name: Check for another run
      ansible.builtin.import_tasks: ../tasks/check_interrupted.yml

    - name: Select the hosts
      ansible.builtin.set_fact:
        gamay_selected: "{{ roll_selected or gamay_node.interrupted }}"

    - name: Form batches within zones
      ansible.builtin.set_fact:
        roll_batches: "{{ ansible_play_hosts | map('extract', hostvars) | gamay.cluster.batches(gamay.batch_size) }}"
      delegate_to: localhost
      delegate_facts: true
      run_once: true

- name: Restart a batch
  hosts: "{{ hostvars.localhost.roll_batches | default([]) | flatten or '!all' }}"
  serial: "{{ hostvars.localhost.roll_batches | default([]) | map('length') or 1 }}"
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  vars_files: [../vars/api.yml]
  vars:
    maintenance_reason: Ansible rolling change
    # The extra hour covers stopping, installing and starting. A batch that is restored waits twice.
    maintenance_seconds: >-
      {{ 2 * (gamay.health_timeout + gamay.settle_seconds) + 3600
         + ([gamay.maintenance_seconds, 86400] | min + gamay.reboot_timeout if roll_reboots | default(false) else 0) }}
    maintenance_existing: "{{ 'replace' if gamay.resume and ansible_play_hosts_all[0] in ansible_play_batch else 'respect' }}"
    roll_unreachable: "{{ ansible_play_hosts_all | difference(ansible_play_hosts) }}"
    roll_errors: >-
      {{ ansible_play_batch | map('extract', hostvars) | map(attribute='roll_error', default='') | select
         + roll_unreachable | map('regex_replace', '$', ' became unreachable') }}
  tasks:
    # Despite any_errors_fatal, Ansible goes on to the next batch after an unreachable host.
    - name: Stop after a failed batch
      ansible.builtin.fail:
        msg: An earlier batch failed on {{ roll_unreachable | join(', ') }}.
      when: ansible_play_hosts | length < ansible_play_hosts_all | length

    - name: Claim
      ansible.builtin.import_role:
        name: gamay.cluster.maintenance
        tasks_from: claim

    # A fatal error would end the play for the whole batch, before any host is restored.
    - name: Change the hosts
      any_errors_fatal: false
      block:
        - name: Stop, change and start
          ansible.builtin.import_tasks: ../tasks/change_host.yml
      rescue:
        - name: Note the failure
          ansible.builtin.set_fact:
            roll_error: "{{ inventory_hostname }}: {{ ansible_failed_result.msg | default('see above') | trim }}"

    - name: Wait # noqa: ignore-errors The role registers the result.
      ansible.builtin.import_role:
        name: gamay.cluster.maintenance
        tasks_from: wait
      ignore_errors: true
      when: not roll_errors

    - name: Restore a failed batch
      ansible.builtin.include_tasks: ../tasks/restore_batch.yml
      when: roll_errors | length > 0 or maintenance_health is failed

    - name: Keep the change
      gamay.cluster.snapshot:
        state: absent
        data_dir: "{{ gamay.data_dir }}"
      when: roll_configures | default(false)

    - name: Release
      ansible.builtin.import_role:
        name: gamay.cluster.maintenance
        tasks_from: release
