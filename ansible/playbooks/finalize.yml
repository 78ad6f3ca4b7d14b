---
- name: Validate
  ansible.builtin.import_playbook: validate.yml

- name: Finalize the upgrade
  hosts: gamay
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  vars_files: [vars/api.yml]
  tasks:
    - name: Raise the feature level
      gamay.cluster.request:
        api: "{{ gamay_api }}"
        method: POST
        path: /cluster/finalize
        dry_run: query
      delegate_to: "{{ gamay_inventory.api_host }}"
      vars: {ansible_become: false}
      run_once: true
      register: finalized
      changed_when: finalized.json is defined and finalized.json.previousLevel != finalized.json.featureLevel
