---
- name: Start the node
  ansible.builtin.systemd_service:
    name: gamay
    state: started
    daemon_reload: true

- name: Wait
  ansible.builtin.import_tasks: wait.yml

- name: Release
  ansible.builtin.import_tasks: release.yml
