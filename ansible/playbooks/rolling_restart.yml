---
- name: Inspect
  ansible.builtin.import_playbook: common/inspect.yml

- name: Restart
  ansible.builtin.import_playbook: common/roll.yml
  vars:
    roll_selected: true
