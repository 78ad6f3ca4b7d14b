---
- name: Install the storage tools
  gamay.cluster.system_packages:
    install: "{{ storage_plan.missing_packages }}"
  when: storage_plan.missing_packages | length > 0 and not ansible_check_mode

- name: Format and mount the disks
  gamay.cluster.data_volume:
    disks: "{{ storage_disks }}"
    path: "{{ storage_path }}"
