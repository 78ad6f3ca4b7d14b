---
- name: Run the operator's tasks
  ansible.builtin.include_tasks: "{{ gamay.host_tasks }}"
  when: gamay.host_tasks != ''

- name: Upgrade the operating system
  gamay.cluster.system_packages:
    upgrade: true
  when: gamay.os_upgrade

- name: Reboot
  ansible.builtin.reboot:
    reboot_timeout: "{{ gamay.reboot_timeout }}"
  when: maintain_reboots
