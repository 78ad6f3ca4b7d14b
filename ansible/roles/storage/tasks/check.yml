---
# A separate task, so that one wrong disk stops all hosts before any formats.
- name: Check the disks
  gamay.cluster.data_volume:
    disks: "{{ storage_disks }}"
    path: "{{ storage_path }}"
  check_mode: true
  changed_when: false
  register: storage_plan
