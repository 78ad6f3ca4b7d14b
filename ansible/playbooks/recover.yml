---
- name: Inspect
  ansible.builtin.import_playbook: common/inspect.yml
  vars:
    required_variables: [gamay_hosts]
    allow_new_hosts: true
    allow_lost_cluster: true

- name: Find the controllers on reinstalled hosts
  hosts: gamay
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  tasks:
    - name: Look at the disks of hosts that seem empty
      vars:
        storage_disks: "{{ gamay.disks }}"
        storage_path: "{{ gamay.volume }}"
      when: "'controller' in gamay.roles and gamay.disks | length > 0 and not gamay_node.id"
      block:
        - name: Check them
          ansible.builtin.import_role:
            name: gamay.cluster.storage
            tasks_from: check

        - name: Mount an existing volume
          ansible.builtin.import_role:
            name: gamay.cluster.storage
            tasks_from: mount
          when: not storage_plan.empty

        - name: Inspect the node again
          ansible.builtin.include_tasks: tasks/inspect_node.yml

    - name: Group the controllers that lack the service
      ansible.builtin.group_by:
        key: "{{ 'gamay_reinstalled' if gamay_node.id else 'gamay_empty_target' }}"
      changed_when: false
      when:
        - "'controller' in gamay.roles"
        - (not gamay_node.configured) if gamay_node.id else (inventory_hostname in gamay.hosts)

- name: Prepare them, since they may have a quorum
  ansible.builtin.import_playbook: common/prepare.yml
  vars:
    target_hosts: "{{ groups.gamay_reinstalled | default('!all') }}"

- name: Confirm that the quorum is lost
  hosts: gamay
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  vars_files: [vars/api.yml]
  tasks:
    - name: Require one controller
      vars:
        survivors: >-
          {{ gamay_inventory.controllers | select('in', ansible_play_hosts) | map('extract', hostvars)
             | selectattr('gamay_node.id') | map(attribute='inventory_hostname') }}
      ansible.builtin.assert:
        that:
          - gamay.hosts | length == 1
          - gamay.hosts[0] in gamay_inventory.controllers
          - gamay.hosts[0] in (survivors or ansible_play_hosts)
        fail_msg: gamay_hosts must name one controller that still has its data, or any controller if none has.
        quiet: true
      run_once: true

    - name: Require the deep store and the CA's key if no controller is left
      ansible.builtin.fail:
        msg: >-
          No controller has its data, so the recovery needs gamay_deep_store and {{ gamay.secrets_dir }}/ca-key.pem.
          Without that key, see --new-ca in gamay catalog recover --help.
      when:
        - inventory_hostname in gamay.hosts and not gamay_node.id
        - not gamay.deep_store or (gamay.secrets_dir ~ '/ca-key.pem') is not exists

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
          vars: {ansible_become: false}
          loop: [1, 2, 3]
          loop_control:
            pause: 3
          register: leaders

        - name: Refuse a cluster that has its quorum
          ansible.builtin.fail:
            msg: The cluster has a leader and needs no recovery. Run site to join hosts that are empty.
          when: leaders.results | map(attribute='json.leader') is any

- name: Prepare an empty controller
  ansible.builtin.import_playbook: common/prepare.yml
  vars:
    target_hosts: "{{ groups.gamay_empty_target | default('!all') }}"
    # No controller could say which members run.
    ports_ask_cluster: false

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
      when: gamay_node.id != ''

    - name: Provide the CA's key
      ansible.builtin.copy:
        src: "{{ gamay.secrets_dir }}/ca-key.pem"
        dest: /run/gamay-ca-key.pem
        owner: "{{ gamay.uid }}"
        mode: "0400"
      diff: false
      no_log: true
      when: not gamay_node.id

    - name: Rebuild the catalog
      vars:
        cluster_ids: "{{ groups.gamay | map('extract', hostvars) | map(attribute='gamay_node.cluster', default='') | select }}"
        from_archive: >-
          --deep-store {{ gamay.deep_store }} --ca-key /run/gamay-ca-key.pem --roles {{ gamay.roles | join(',') }}
          {{ '--cluster-id ' ~ cluster_ids[0] | quote if cluster_ids else '' }}
      ansible.builtin.command: >-
        systemd-run --quiet --pipe --wait --collect --uid=gamay --property=UMask=0077
        --property=EnvironmentFile=/etc/gamay/environment gamay catalog recover --json --data-dir {{ gamay.data_dir }}
        {{ '' if gamay_node.id else from_archive }}
      changed_when: true
      register: recovered
      ignore_errors: true

    - name: Remove the copy of the key
      ansible.builtin.file:
        path: /run/gamay-ca-key.pem
        state: absent

    - name: Start the controller
      ansible.builtin.systemd_service:
        name: gamay
        state: started
      when: gamay_node.id != '' or (recovered is not failed and not ansible_check_mode)

    - name: Report a failed recovery
      ansible.builtin.fail:
        msg: "{{ recovered.stderr }}"
      when: recovered is failed

    - name: Inspect the recovered node
      ansible.builtin.import_tasks: tasks/inspect_node.yml

    - name: Show the result
      ansible.builtin.debug:
        msg:
          - "{{ recovered.stdout | from_json }}"
          - Deletions and jobs are frozen. Check the tables, then run gamay catalog resume.
      when: not ansible_check_mode

- name: Join the empty hosts
  ansible.builtin.import_playbook: common/deploy.yml
