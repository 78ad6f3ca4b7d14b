---
- name: Check
  ansible.builtin.import_tasks: check.yml

- name: Mount
  ansible.builtin.import_tasks: mount.yml
