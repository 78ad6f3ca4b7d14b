---
- name: Claim
  ansible.builtin.import_tasks: claim.yml

- name: Stop the node
  ansible.builtin.systemd_service:
    name: gamay
    state: stopped
