---
- name: Start the nodes
  hosts: "{{ target_hosts | default('gamay') }}"
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  vars_files: [../vars/api.yml]
  tasks:
    - name: Join the cluster
      ansible.builtin.import_role:
        name: gamay.cluster.join

    - name: Report a member with other settings
      ansible.builtin.debug:
        msg: This host differs from the inventory. The playbook site changes it, under a claim.
      when: change_pending

    - name: End the claim of an interrupted run
      gamay.cluster.claim:
        api: "{{ gamay_api }}"
        nodes: ["{{ gamay_node.id }}"]
        reason: Ansible rolling change
        state: absent
      delegate_to: "{{ gamay_inventory.api_host }}"
      vars: {ansible_become: false}
      when: gamay.resume and gamay_node.id != '' and not gamay_node.running

    - name: Back up the CA's key
      ansible.builtin.include_tasks: ../tasks/back_up_ca_key.yml
      when:
        - gamay_inventory.backup_ca_key and not ansible_check_mode
        - inventory_hostname == gamay_inventory.controllers | select('in', ansible_play_hosts) | first | default('')
