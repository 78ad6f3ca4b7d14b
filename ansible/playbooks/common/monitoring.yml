---
- name: Configure monitoring
  hosts: "{{ groups.gamay_monitoring | default([]) or '!all' }}"
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  vars_files: [../vars/api.yml]
  tasks:
    - name: Configure Prometheus
      ansible.builtin.import_role:
        name: gamay.cluster.monitoring
      vars:
        monitoring_hosts: "{{ gamay_inventory.endpoints | reject('in', removed_hosts | default([])) }}"
        monitoring_urls: "{{ monitoring_hosts | map('extract', gamay_inventory.endpoints, 'metrics_url') }}"
        # A host that this run has reached, if there is one.
        monitoring_source: >-
          {{ (monitoring_hosts | map('extract', hostvars) | selectattr('gamay_node', 'defined') | selectattr('gamay_node.id')
              | map(attribute='inventory_hostname') + monitoring_hosts) | first }}
      when: not ansible_check_mode or (gamay_inventory.secrets_dir ~ '/admin.token') is exists
