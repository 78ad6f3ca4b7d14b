---
- name: Check the kernel settings
  gamay.cluster.kernel_settings:
    sysctl: "{{ host_tuning_sysctl }}"
    sysfs: "{{ host_tuning_sysfs }}"
    interrupts: "{{ gamay.address if host_tuning_interrupts | bool else '' }}"
  check_mode: true
  changed_when: false
  register: host_tuning_plan
