---
- name: Inspect
  ansible.builtin.import_playbook: common/inspect.yml
  vars:
    required_variables: [gamay_hosts]
    allow_new_hosts: true

- name: Confirm that the quorum is lost
  hosts: gamay
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  vars_files: [vars/api.yml]
  tasks:
    - name: Require one surviving controller
      ansible.builtin.assert:
        that:
          - gamay.hosts | length == 1
          - gamay.hosts[0] in gamay_inventory.controllers
          - hostvars[gamay.hosts[0]].gamay_node.id | default('') != ''
        fail_msg: gamay_hosts must name one controller that still has its data.
        quiet: true
      run_once: true

    - name: Ask each surviving controller
      when: inventory_hostname in gamay_inventory.controllers and gamay_node.id != ''
      block:
        - name: Start it if it is stopped
          ansible.builtin.systemd_service:
            name: gamay
            state: started

        # Asked repeatedly, because an election takes a few seconds.
        - name: Look for a leader
          gamay.cluster.request:
            api: "{{ gamay_api | combine({'controllers': [gamay.controller_url]}) }}"
            path: /cluster/status
            fields: [leader]
          delegate_to: "{{ gamay_inventory.api_host }}"
          become: false
          loop: [1, 2, 3]
          loop_control:
            pause: 3
          register: leaders

        - name: Refuse a cluster that has its quorum
          ansible.builtin.fail:
            msg: The cluster has a leader and needs no recovery. Run site to join hosts that are empty.
          when: leaders.results | map(attribute='json.leader') is any

- name: Recover the catalog
  hosts: "{{ gamay_hosts | default('!all') }}"
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  vars_files: [vars/api.yml]
  tasks:
    # The gate cannot grant a claim without a quorum.
    - name: Stop the controller
      ansible.builtin.systemd_service:
        name: gamay
        state: stopped

    - name: Rebuild the catalog
      ansible.builtin.command: >-
        systemd-run --quiet --pipe --wait --collect --uid=gamay --property=UMask=0077
        --property=EnvironmentFile=/etc/gamay/environment gamay catalog recover --json --data-dir {{ gamay.data_dir }}
      changed_when: true
      register: recovered
      ignore_errors: true

    - name: Start the controller
      ansible.builtin.systemd_service:
        name: gamay
        state: started

    - name: Report a failed recovery
      ansible.builtin.fail:
        msg: "{{ recovered.stderr }}"
      when: recovered is failed

    - name: Show the result
      ansible.builtin.debug:
        msg:
          - "{{ recovered.stdout | from_json }}"
          - Deletions and jobs are frozen. Check the tables, then run gamay catalog resume.
      when: not ansible_check_mode

- name: Join the empty hosts
  ansible.builtin.import_playbook: common/deploy.yml
