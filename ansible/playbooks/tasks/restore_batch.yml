---
- name: Note why the batch failed
  ansible.builtin.set_fact:
    restore_cause: "{{ roll_errors[:20] | join('; ') or maintenance_health.msg }}"
  run_once: true

- name: Find the nodes that run # noqa: command-instead-of-module The module fails without the unit.
  ansible.builtin.command: systemctl is-active gamay
  check_mode: false
  changed_when: false
  failed_when: false
  register: restore_active

# These go first and without the gate, which may need them for its quorum.
- name: Restore the stopped nodes
  ansible.builtin.include_tasks: restore_host.yml
  when: restore_active.rc != 0

# Clients have returned to these nodes, and another zone may have failed since. So they need a new claim.
- name: Restore the running nodes
  vars:
    maintenance_hosts: >-
      {{ ansible_play_batch | map('extract', hostvars) | rejectattr('restore_active.rc') | map(attribute='inventory_hostname') }}
    maintenance_existing: renew
  when: roll_configures | default(false) and maintenance_hosts | length > 0
  block:
    - name: Release them # noqa: ignore-errors The next task fails too.
      ansible.builtin.import_role:
        name: gamay.cluster.maintenance
        tasks_from: release
      ignore_errors: true

    - name: Claim them again # noqa: ignore-errors The role registers the result.
      ansible.builtin.import_role:
        name: gamay.cluster.maintenance
        tasks_from: claim
      ignore_errors: true

    # If the batch has all controllers, its change may have broken the gate itself.
    - name: Leave nodes running that have no claim
      ansible.builtin.fail:
        msg: |-
          The batch failed, and later batches were not changed: {{ restore_cause }}
          Not restored: {{ maintenance_hosts | join(', ') }}. {{ maintenance_claim.msg }}
          Repeat the playbook with -e gamay_resume=true. If these nodes are why no claim is granted,
          run systemctl stop gamay on them, and then site with -e gamay_resume=true.
      run_once: true
      when: maintenance_claim is failed and gamay_inventory.controllers | difference(ansible_play_batch) | length > 0

    - name: Restore them
      ansible.builtin.include_tasks: restore_host.yml
      when: restore_active.rc == 0

- name: Conclude
  vars:
    batch: "{{ ansible_play_batch | map('extract', hostvars) }}"
    errors: "{{ batch | map(attribute='restore_error', default='') | select }}"
    serving: "{{ not errors and maintenance_health is not failed and maintenance_health is not skipped }}"
  block:
    - name: Wait # noqa: ignore-errors The role registers the result.
      ansible.builtin.import_role:
        name: gamay.cluster.maintenance
        tasks_from: wait
      ignore_errors: true
      when: not errors and (roll_errors or batch | selectattr('restored', 'defined')) | length > 0

    - name: Release
      ansible.builtin.import_role:
        name: gamay.cluster.maintenance
        tasks_from: release
      when: serving

    - name: Stop the run
      ansible.builtin.fail:
        msg: |-
          The batch failed, and later batches were not changed: {{ restore_cause }}
          {% if serving %}
          Serving again with the previous settings and package: {{ ansible_play_batch | join(', ') }}.
          {% endif %}
          {% if not serving or roll_unreachable %}
          Still claimed: {{ (roll_unreachable + ([] if serving else ansible_play_batch)) | join(', ') }}. {{ errors | join('; ') }}
          Read journalctl -u gamay there, then repeat the playbook with -e gamay_resume=true.
          {% endif %}
      run_once: true
