---
# Restarts the hosts for which roll_selected is true, and installs gamay_package on them if roll_installs is.
- name: Plan the restarts
  hosts: gamay
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  tasks:
    - name: Select the hosts
      ansible.builtin.set_fact:
        gamay_selected: "{{ roll_selected }}"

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
    # The extra hour covers stopping, installing and starting.
    maintenance_seconds: "{{ gamay.health_timeout + gamay.settle_seconds + 3600 }}"
    maintenance_existing: "{{ 'replace' if gamay.resume and ansible_play_hosts_all[0] in ansible_play_batch else 'respect' }}"
  tasks:
    # Despite any_errors_fatal, Ansible goes on to the next batch after an unreachable host.
    - name: Stop after a failed batch
      ansible.builtin.fail:
        msg: An earlier batch failed on {{ ansible_play_hosts_all | difference(ansible_play_hosts) | join(', ') }}.
      when: ansible_play_hosts | length < ansible_play_hosts_all | length

    - name: Claim and stop
      ansible.builtin.import_role:
        name: gamay.cluster.maintenance
        tasks_from: stop

    - name: Install
      ansible.builtin.include_role:
        name: gamay.cluster.node
        tasks_from: install
      vars:
        node_feature_level: "{{ cluster_catalog.json.featureLevel }}"
      when: roll_installs | default(false)

    - name: Start and release
      ansible.builtin.import_role:
        name: gamay.cluster.maintenance
        tasks_from: start
