---
- name: Stop the node
  ansible.builtin.systemd_service:
    name: gamay
    state: stopped

- name: Undo an interrupted change
  gamay.cluster.snapshot:
    state: restored
    data_dir: "{{ gamay.data_dir }}"
  when: gamay_node.interrupted

- name: Apply the inventory
  when: roll_configures | default(false)
  vars:
    changes_fstab: "{{ roll_tunes | default(false) and storage_plan.pending | default(false) }}"
  block:
    - name: Save the previous state
      gamay.cluster.snapshot:
        state: saved
        data_dir: "{{ gamay.data_dir }}"
        files: "{{ node_plan.files + host_tuning_plan.files | default([]) + (['/etc/fstab'] if changes_fstab else []) }}"
        kernel_paths: "{{ host_tuning_plan.kernel_paths | default([]) }}"

    - name: Correct the volume
      ansible.builtin.include_role:
        name: gamay.cluster.storage
        tasks_from: mount
      vars:
        storage_disks: "{{ gamay.disks }}"
        storage_path: "{{ gamay.volume }}"
      when: changes_fstab

    - name: Tune the host
      ansible.builtin.include_role:
        name: gamay.cluster.host_tuning
      when: roll_tunes | default(false) and (host_tuning_plan.pending or gamay_node.interrupted)

    - name: Install
      ansible.builtin.include_role:
        name: gamay.cluster.node
        tasks_from: install
      vars:
        node_feature_level: "{{ cluster_catalog.json.featureLevel | default(0) }}"
      when: roll_installs | default(false) or not gamay_node.packages.current

    - name: Configure
      ansible.builtin.import_role:
        name: gamay.cluster.node
        tasks_from: configure

- name: Maintain and reboot the host
  ansible.builtin.include_tasks: maintain_host.yml
  vars:
    maintain_reboots: true
  when: roll_reboots | default(false)

- name: Start the node
  ansible.builtin.systemd_service:
    name: gamay
    state: started
    daemon_reload: true
