---
- name: Validate the inventory
  ansible.builtin.import_playbook: resolve.yml

- name: Inspect the hosts
  hosts: "{{ target_hosts | default('gamay') }}"
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  become: true
  tasks:
    - name: Resolve the settings
      ansible.builtin.set_fact:
        gamay: "{{ hostvars[inventory_hostname] | gamay.cluster.settings }}"

    - name: Inspect the node
      ansible.builtin.import_tasks: ../tasks/inspect_node.yml

    - name: Refuse hosts that do not form one cluster
      vars:
        ids: "{{ ansible_play_hosts | map('extract', hostvars, ['gamay_node', 'cluster']) }}"
        clusters: "{{ ids | select | unique | length }}"
        whole: "{{ ansible_play_hosts | length == groups.gamay | length }}"
        known: "{{ (gamay.secrets_dir ~ '/admin.token') is exists }}"
      ansible.builtin.fail:
        msg: "{{ item.message }}"
      loop:
        - applies: "{{ clusters not in [0, 1] }}"
          message: "The hosts belong to different clusters: {{ dict(ansible_play_hosts | zip(ids)) }}"
        - applies: "{{ '' in ids and not allow_new_hosts | default(false) }}"
          message: Some hosts have not joined. Run site first, or leave them out with --limit.
        - applies: "{{ clusters == 0 and whole and known and not allow_lost_cluster | default(false) }}"
          message: >-
            No host has data, but {{ gamay.secrets_dir }} belongs to a cluster.
            To start a new one, set another gamay_secrets_dir.
        - applies: "{{ clusters == 0 and not whole and not known and not gamay.bootstrap }}"
          message: >-
            {{ gamay.secrets_dir }} has no admin.token. If the other hosts run a cluster, restore that directory or
            run site on all hosts. To start a new cluster without them, pass -e gamay_bootstrap=true.
        - applies: "{{ clusters == 0 and not known and not gamay_inventory.controllers | intersect(ansible_play_hosts) }}"
          message: A new cluster needs a controller among its first hosts.
      loop_control:
        label: ""
      when: item.applies
      run_once: true
