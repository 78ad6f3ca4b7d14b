---
- name: Inspect
  ansible.builtin.import_playbook: common/inspect.yml

- name: Upgrade
  ansible.builtin.import_playbook: common/replace_package.yml
