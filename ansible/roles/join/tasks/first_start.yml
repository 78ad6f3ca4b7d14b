---
- name: Allow the first start
  ansible.builtin.copy:
    content: "{{ join_environment }}\n"
    dest: /run/gamay-first-start
    mode: "0600"
  diff: false
  no_log: true

- name: Start the node for the first time
  ansible.builtin.systemd_service:
    name: gamay
    state: restarted
    enabled: true
    daemon_reload: true
  register: join_start
  ignore_errors: true

- name: Remove the join token
  ansible.builtin.file:
    path: /run/gamay-first-start
    state: absent

- name: Report a failed start
  ansible.builtin.fail:
    msg: The node did not start. See journalctl -u gamay on the host.
  when: join_start is failed

- name: Inspect the new node # noqa: var-naming[no-role-prefix] It updates the role's argument.
  gamay.cluster.node_info:
    data_dir: "{{ gamay.data_dir }}"
    zone: "{{ gamay.zone }}"
    roles: "{{ gamay.roles }}"
  register: gamay_node
