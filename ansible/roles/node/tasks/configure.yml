---
- name: Write the node's settings
  gamay.cluster.node_config:
    state: present
    flags: "{{ gamay.options }}"
    profile: "{{ omit if node_profile_is_file else gamay.profile }}"
    profile_content: "{{ lookup('ansible.builtin.file', gamay.profile, rstrip=false) if node_profile_is_file else omit }}"
    environment: "{{ gamay_environment | default({}) | to_json }}"
    unit: "{{ lookup('ansible.builtin.template', 'override.conf.j2') }}"
    uid: "{{ gamay.uid }}"
