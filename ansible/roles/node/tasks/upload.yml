---
- name: Upload the package
  ansible.builtin.copy:
    src: "{{ gamay.package }}"
    dest: /var/cache/gamay.deb
    mode: "0644"
  diff: false
