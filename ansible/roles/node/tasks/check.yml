---
- name: Upload
  ansible.builtin.import_tasks: upload.yml
  when: node_new_package

- name: Test the node's settings
  gamay.cluster.node_config:
    state: tested
    flags: "{{ gamay.options }}"
    profile: "{{ omit if node_profile_is_file else gamay.profile }}"
    profile_content: "{{ lookup('ansible.builtin.file', gamay.profile, rstrip=false) if node_profile_is_file else omit }}"
    environment: "{{ gamay_environment | default({}) | to_json }}"
    unit: "{{ lookup('ansible.builtin.template', 'override.conf.j2') }}"
    uid: "{{ gamay.uid }}"
    package: "{{ node_upload if node_new_package else omit }}"
  register: node_plan
