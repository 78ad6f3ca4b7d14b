---
- name: Restore this host, whatever happens to the others
  any_errors_fatal: false
  block:
    - name: Restore the previous state
      gamay.cluster.snapshot:
        state: restored
        data_dir: "{{ gamay.data_dir }}"
      register: restored

    - name: Note where the node will listen
      ansible.builtin.set_fact:
        gamay: "{{ gamay | combine(restored.endpoints | gamay.cluster.urls(gamay.roles)) }}"
        restore_error: "{{ restored.obstacle and inventory_hostname ~ ' keeps its new state, because ' ~ restored.obstacle }}"

    - name: Start the node again
      ansible.builtin.systemd_service:
        name: gamay
        state: started
  rescue:
    - name: Note the failure
      ansible.builtin.set_fact:
        restore_error: >-
          {{ restore_error | default('') or inventory_hostname ~ ': ' ~ ansible_failed_result.msg | default('see above') | trim }}
