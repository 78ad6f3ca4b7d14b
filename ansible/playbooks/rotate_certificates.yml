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
      become: false
      run_once: true
      register: rotation

    - name: Save the CA certificates
      ansible.builtin.copy:
        content: "{{ rotation.ca_bundle }}"
        dest: "{{ gamay_inventory.secrets_dir }}/ca.pem"
        mode: "0600"
      delegate_to: localhost
      become: false
      run_once: true

- name: Give them to Prometheus
  ansible.builtin.import_playbook: common/monitoring.yml
