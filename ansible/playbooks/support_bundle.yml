---
- name: Validate
  ansible.builtin.import_playbook: validate.yml

# Bundles are needed when hosts are broken, so one that fails does not stop the others.
- name: Collect support bundles
  hosts: gamay
  strategy: linear
  gather_facts: false
  become: true
  vars_files: [vars/api.yml]
  tasks:
    - name: Gather facts
      ansible.builtin.setup:
        gather_subset: [all, "!facter", "!ohai"]
      when: inventory_hostname in gamay_inventory.need_facts

    - name: Create the directory for the bundles
      ansible.builtin.file:
        path: "{{ gamay_inventory.bundle_dir }}"
        state: directory
        mode: "0700"
      delegate_to: localhost
      vars: {ansible_become: false}
      run_once: true
      when: gamay_inventory.bundle_dir is not directory

    - name: Collect the bundle
      when: not ansible_check_mode
      block:
        - name: Create a private directory
          ansible.builtin.tempfile:
            state: directory
            prefix: gamay-support-
          changed_when: false
          register: bundle_scratch

        - name: Write the bundle
          vars:
            # Only controllers get the administrator's token. Each reports its own view of the cluster.
            has_api: "{{ inventory_hostname in gamay_inventory.controllers and (gamay_inventory.secrets_dir ~ '/admin.token') is exists }}"
          gamay.cluster.support_bundle:
            path: "{{ bundle_scratch.path }}/bundle.tar.gz"
            data_dir: "{{ (hostvars[inventory_hostname] | gamay.cluster.settings).data_dir }}"
            secrets: "{{ (gamay_environment | default({})).values() | list | to_json }}"
            api: "{{ gamay_api | combine({'controllers': [gamay_inventory.controllers[inventory_hostname]]}) if has_api else omit }}"

        - name: Fetch the bundle
          ansible.builtin.fetch:
            src: "{{ bundle_scratch.path }}/bundle.tar.gz"
            dest: "{{ gamay_inventory.bundle_dir }}/{{ inventory_hostname }}.tar.gz"
            flat: true
      always:
        - name: Remove the private directory
          ansible.builtin.file:
            path: "{{ bundle_scratch.path }}"
            state: absent
          changed_when: false
          when: bundle_scratch.path is defined
