---
- name: Wait until the host may stop
  gamay.cluster.migration_step:
    api: "{{ gamay_api }}"
    task: "{{ lookup('ansible.builtin.env', 'GAMAY_TASK') }}"
    host: "{{ inventory_hostname }}"
    timeout: "{{ gamay.job_timeout }}"
  delegate_to: "{{ gamay_inventory.api_host }}"
  vars: {ansible_become: false}
  register: migration_step
