---
- name: Read the files
  ansible.builtin.slurp:
    src: "{{ gamay.data_dir }}/{{ item }}"
  loop: [tls/ca.pem, admin.password, admin.token]
  no_log: true
  register: join_contents

- name: Create the secrets directory
  ansible.builtin.file:
    path: "{{ gamay.secrets_dir }}"
    state: directory
    mode: "0700"
  delegate_to: localhost
  vars: {ansible_become: false}

- name: Save the files
  ansible.builtin.copy:
    content: "{{ item.content | b64decode }}"
    dest: "{{ gamay.secrets_dir }}/{{ item.source | basename }}"
    mode: "0600"
  loop: "{{ join_contents.results }}"
  delegate_to: localhost
  vars: {ansible_become: false}
  diff: false
  no_log: true
