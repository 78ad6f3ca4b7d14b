---
- name: Prepare the package
  hosts: gamay
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  vars_files: [../vars/api.yml]
  vars:
    package_digest: "{{ gamay_inventory.packages[gamay.package] }}"
  tasks:
    - name: Read the feature level
      gamay.cluster.request:
        api: "{{ gamay_api }}"
        path: /cluster/catalog
        fields: [featureLevel]
      delegate_to: "{{ gamay_inventory.api_host }}"
      become: false
      run_once: true
      register: cluster_catalog

    - name: Refuse a package from before the last finalize
      ansible.builtin.fail:
        msg: >-
          {{ gamay.package }} last ran at feature level {{ gamay_node.packages.replaced[package_digest] }}, and the
          cluster was finalized at level {{ cluster_catalog.json.featureLevel }}. It cannot go back.
      when:
        - package_digest in gamay_node.packages.replaced
        - gamay_node.packages.replaced[package_digest] < cluster_catalog.json.featureLevel

    - name: Upload
      ansible.builtin.import_role:
        name: gamay.cluster.node
        tasks_from: upload
      when: gamay_node.packages.current != package_digest

- name: Install it batch by batch
  ansible.builtin.import_playbook: roll.yml
  vars:
    roll_selected: "{{ gamay_node.packages.current != gamay_inventory.packages[gamay.package] or not gamay_node.running }}"
    roll_installs: true
