---
- name: Tune the kernel
  gamay.cluster.kernel_settings:
    sysctl: "{{ host_tuning_sysctl }}"
    sysfs: "{{ host_tuning_sysfs }}"
    interrupts: "{{ gamay.address if host_tuning_interrupts | bool else '' }}"
