---
- name: Validate
  ansible.builtin.import_playbook: validate.yml
  vars:
    required_variables: [gamay_hosts]

- name: Decommission the hosts
  hosts: "{{ gamay_hosts | default('!all') }}"
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  vars_files: [vars/api.yml]
  tasks:
    - name: Read the members
      gamay.cluster.request:
        api: "{{ gamay_api }}"
        path: /cluster/status
        fields: [nodes]
      delegate_to: "{{ gamay_inventory.api_host }}"
      vars: {ansible_become: false}
      run_once: true
      register: cluster_status

    # The job obtains the claims, and the nodes then shut themselves down.
    - name: Move the data away and remove the nodes
      vars:
        ansible_become: false
        members: "{{ cluster_status.json.nodes | map(attribute='hostId') | intersect(ansible_play_hosts) }}"
      gamay.cluster.request:
        api: "{{ gamay_api }}"
        method: POST
        path: /maintenance/decommissions
        body: {instances: "{{ members }}"}
        dry_run: body
        timeout: "{{ gamay_inventory.job_timeout }}"
      delegate_to: "{{ gamay_inventory.api_host }}"
      run_once: true
      when: members | length > 0

    - name: Disable the service
      ansible.builtin.systemd_service:
        name: gamay
        enabled: false
      ignore_unreachable: true
      register: disabled

    - name: Report a node that still runs
      ansible.builtin.fail:
        msg: The node still runs, perhaps under another host id. See gamay cluster status.
      when: disabled.status.ActiveState | default('') == 'active' and not ansible_check_mode

- name: Stop monitoring them
  ansible.builtin.import_playbook: common/monitoring.yml
  vars:
    removed_hosts: "{{ gamay_inventory.hosts }}"
