---
- name: Prepare
  ansible.builtin.import_playbook: prepare.yml

- name: Start
  ansible.builtin.import_playbook: start.yml
