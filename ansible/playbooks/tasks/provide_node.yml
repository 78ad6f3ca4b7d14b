---
# If that works, the member gets its new settings under a claim like any other, and can go back to these.
- name: Start a stopped member with the settings that it has # noqa: command-instead-of-module It does not wait for a retry.
  ansible.builtin.command: systemctl start gamay
  when: gamay_node.id != '' and gamay_node.configured and gamay_node.packages.current != '' and not gamay.offline
  register: previous_start
  changed_when: previous_start.rc == 0
  failed_when: false

- name: Inspect the started node
  ansible.builtin.include_tasks: inspect_node.yml
  when: previous_start is not skipped

# There is no working state to protect, and perhaps no quorum that could grant a claim.
- name: Set up a host whose node is new or cannot start
  when: not gamay_node.running
  block:
    - name: End the retries of the service
      ansible.builtin.systemd_service:
        name: gamay
        state: stopped
      when: gamay_node.packages.current != ''

    - name: Tune the host
      ansible.builtin.import_role:
        name: gamay.cluster.host_tuning

    - name: Install and configure the service
      ansible.builtin.import_role:
        name: gamay.cluster.node

    - name: Note that the host is up to date
      ansible.builtin.set_fact:
        change_pending: false
