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
    - name: Check the clocks
      ansible.builtin.import_tasks: ../tasks/check_clocks.yml

    - name: Read the feature level
      gamay.cluster.request:
        api: "{{ gamay_api }}"
        path: /cluster/catalog
        fields: [featureLevel]
      delegate_to: "{{ gamay_inventory.api_host }}"
      vars: {ansible_become: false}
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

    - name: Upload the package and test it
      ansible.builtin.import_tasks: ../tasks/check_node.yml
      vars:
        check_selected: "{{ gamay_node.packages.current != package_digest or not gamay_node.running or gamay_node.interrupted }}"
        check_installs: true

- name: Install it batch by batch
  ansible.builtin.import_playbook: roll.yml
  vars:
    roll_selected: "{{ node_plan is not skipped }}"
    roll_installs: true
    # The default profile, and the flags that are allowed, depend on the version.
    roll_configures: true
