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

- name: Create the directories
  ansible.builtin.file:
    path: "{{ item.path }}"
    state: directory
    owner: "{{ item.owner }}"
    mode: "{{ item.mode }}"
  loop:
    - {path: /etc/gamay, owner: root, mode: "0755"}
    - {path: /etc/systemd/system/gamay.service.d, owner: root, mode: "0755"}
    - {path: "{{ gamay.volume }}", owner: root, mode: "0755"}
    - {path: "{{ gamay.data_dir }}", owner: "{{ gamay.uid }}", mode: "0700"}
  loop_control:
    label: "{{ item.path }}"

- name: Copy the hardware profile
  ansible.builtin.copy:
    src: "{{ gamay.profile }}"
    dest: /etc/gamay/profile.toml
    mode: "0644"
  when: gamay.profile.endswith('.toml')

- name: Write the environment
  ansible.builtin.template:
    src: environment.j2
    dest: /etc/gamay/environment
    owner: root
    mode: "0600"
  diff: false
  no_log: true

- name: Write the unit's overrides
  ansible.builtin.template:
    src: override.conf.j2
    dest: /etc/systemd/system/gamay.service.d/ansible.conf
    mode: "0644"
  notify: Reload systemd

- name: Write the node's flags
  ansible.builtin.template:
    src: node.toml.j2
    dest: /etc/gamay/node.toml
    mode: "0644"
  notify: Forget the saved flags

- name: Run the handlers
  ansible.builtin.meta: flush_handlers

- name: Provide the package
  when: not gamay_node.id or not gamay_node.packages.current
  block:
    - name: Upload
      ansible.builtin.import_tasks: upload.yml

    - name: Install
      ansible.builtin.import_tasks: install.yml
