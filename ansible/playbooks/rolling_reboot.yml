---
- name: Inspect
  ansible.builtin.import_playbook: common/inspect.yml

- name: Reboot
  ansible.builtin.import_playbook: common/roll.yml
  vars:
    roll_selected: true
    roll_reboots: true
