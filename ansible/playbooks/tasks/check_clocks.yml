---
- name: Refuse wrong clocks
  vars:
    offsets: "{{ ansible_play_hosts | map('extract', hostvars, ['gamay_node', 'clock_offset']) }}"
    problems: "{{ dict(ansible_play_hosts | zip(offsets)) | gamay.cluster.wrong_clocks(gamay.clock_skew_seconds) }}"
  ansible.builtin.fail:
    msg: >-
      The clocks differ: {{ problems[:20] | join('; ') }}.
      Check NTP there and on the control node, or raise gamay_clock_skew_seconds.
  when: problems | length > 0
  run_once: true
