---
- name: Create the service group
  ansible.builtin.group:
    name: gamay
    gid: "{{ gamay.uid }}"
    system: true

- name: Create the service user
  ansible.builtin.user:
    name: gamay
    uid: "{{ gamay.uid }}"
    group: gamay
    system: true
    home: /nonexistent
    create_home: false
    shell: /usr/sbin/nologin

- name: Provide the package
  when: not gamay_node.id or not gamay_node.packages.current
  block:
    - name: Upload
      ansible.builtin.import_tasks: upload.yml
      # The check uploads it too.
      when: node_plan is undefined

    - name: Install
      ansible.builtin.import_tasks: install.yml

- name: Configure
  ansible.builtin.import_tasks: configure.yml
