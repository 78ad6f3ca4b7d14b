---
# A separate task, so that one wrong disk stops all hosts before any formats.
- name: Check the disks
  gamay.cluster.data_volume:
    disks: "{{ storage_disks }}"
    path: "{{ storage_path }}"
  check_mode: true
  changed_when: false
  register: storage_plan

- name: Install the storage tools
  ansible.builtin.apt:
    name: "{{ storage_plan.missing_packages }}"
    install_recommends: false
    update_cache: true
  when: storage_plan.missing_packages | length > 0 and not ansible_check_mode

- name: Format and mount the disks
  gamay.cluster.data_volume:
    disks: "{{ storage_disks }}"
    path: "{{ storage_path }}"
