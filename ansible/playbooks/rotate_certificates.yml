---
- name: Validate
  ansible.builtin.import_playbook: validate.yml

- name: Rotate the certificates
  hosts: gamay
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  vars_files: [vars/api.yml]
  tasks:
    - name: Rotate and wait for all nodes
      gamay.cluster.rotation:
        api: "{{ gamay_api }}"
        step: "{{ gamay_inventory.rotate }}"
        timeout: "{{ gamay_inventory.health_timeout }}"
      delegate_to: "{{ gamay_inventory.api_host }}"
      vars: {ansible_become: false}
      run_once: true
      register: rotation

    - name: Save the CA certificates
      ansible.builtin.copy:
        content: "{{ rotation.ca_bundle }}"
        dest: "{{ gamay_inventory.secrets_dir }}/ca.pem"
        mode: "0600"
      delegate_to: localhost
      vars: {ansible_become: false}
      run_once: true

    - name: Back up the CA's key
      ansible.builtin.include_tasks: tasks/back_up_ca_key.yml
      when:
        - gamay_inventory.backup_ca_key and not ansible_check_mode
        - inventory_hostname == gamay_inventory.controllers | select('in', ansible_play_hosts) | first | default('')
        - gamay_inventory.rotate == 'finish-ca'

- name: Give them to Prometheus
  ansible.builtin.import_playbook: common/monitoring.yml
