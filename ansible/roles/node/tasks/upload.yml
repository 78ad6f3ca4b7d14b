---
- name: Upload the package
  ansible.builtin.copy:
    src: "{{ gamay.package }}"
    dest: "{{ node_upload }}"
    mode: "0644"
  diff: false
