---
- name: Reload systemd
  ansible.builtin.systemd_service:
    daemon_reload: true

# Otherwise a flag that is removed from the inventory would keep its last value.
- name: Forget the saved flags
  ansible.builtin.file:
    path: "{{ gamay.data_dir }}/saved-flags.toml"
    state: absent
