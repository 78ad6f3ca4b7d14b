---
- name: Inspect
  ansible.builtin.import_playbook: common/inspect.yml
  vars:
    required_variables: [gamay_hosts]
    target_hosts: &new "{{ gamay_hosts | default('!all') }}"
    allow_new_hosts: true

- name: Deploy
  ansible.builtin.import_playbook: common/deploy.yml
  vars:
    target_hosts: *new

- name: Monitor
  ansible.builtin.import_playbook: common/monitoring.yml

- name: Move segments to the new servers
  hosts: *new
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  vars_files: [vars/api.yml]
  tasks:
    - name: Read the tags of the nodes
      gamay.cluster.request:
        api: "{{ gamay_api }}"
        path: /cluster/status
        fields: [nodes]
      delegate_to: "{{ gamay_inventory.api_host }}"
      vars: {ansible_become: false}
      run_once: true
      register: cluster_status

    - name: Rebalance their tenants
      gamay.cluster.request:
        api: "{{ gamay_api }}"
        method: POST
        path: /tenants/{{ item }}/rebalance
        body: {}
        dry_run: body
        timeout: "{{ gamay.job_timeout }}"
      loop: >-
        {{ cluster_status.json.nodes | selectattr('hostId', 'in', ansible_play_hosts) | map(attribute='tags') | flatten
           | map('regex_findall', '^(.+)_(?:OFFLINE|REALTIME)$') | flatten | unique }}
      delegate_to: "{{ gamay_inventory.api_host }}"
      vars: {ansible_become: false}
      run_once: true
