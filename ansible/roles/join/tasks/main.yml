---
- name: Start a new cluster
  ansible.builtin.include_tasks: first_start.yml
  vars:
    join_environment: ""
  when:
    - inventory_hostname == gamay_inventory.controllers | select('in', ansible_play_hosts) | first | default('')
    - ansible_play_hosts | length == groups.gamay | length or gamay.bootstrap
    - (gamay.secrets_dir ~ '/admin.token') is not exists
    - ansible_play_hosts | map('extract', hostvars, ['gamay_node', 'id']) | select | length == 0
    - not ansible_check_mode

- name: Start the members
  ansible.builtin.systemd_service:
    name: gamay
    state: started
    enabled: true
  when: gamay_node.id != ''

- name: Save the administrator's credentials
  ansible.builtin.include_tasks: save_credentials.yml
  when: gamay_node.has_admin_token and (gamay.secrets_dir ~ '/admin.token') is not exists

- name: Join the other hosts
  when: not gamay_node.id and not ansible_check_mode
  block:
    # Reports an unreachable cluster, which no_log would hide in the next task.
    - name: Reach the cluster
      gamay.cluster.request:
        api: "{{ gamay_api }}"
        path: /version
      delegate_to: "{{ gamay_inventory.api_host }}"
      vars: {ansible_become: false}

    - name: Create a join token
      gamay.cluster.request:
        api: "{{ gamay_api }}"
        method: POST
        path: /cluster/joinTokens
        body: {roles: "{{ gamay.roles }}", zone: "{{ gamay.zone }}"}
      delegate_to: "{{ gamay_inventory.api_host }}"
      vars: {ansible_become: false}
      no_log: true
      register: join_token

    - name: Start with the token
      ansible.builtin.include_tasks: first_start.yml
      vars:
        join_environment: GAMAY_JOIN_TOKEN={{ join_token.json.token }}

- name: Report the hosts that would join
  ansible.builtin.debug:
    msg: Would join as {{ gamay.roles | join(', ') }} in zone {{ gamay.zone }}.
  changed_when: true
  when: not gamay_node.id

- name: Wait until the node serves
  gamay.cluster.health:
    api: "{{ gamay_api }}"
    nodes: "{{ {gamay_node.id: gamay.url} }}"
    timeout: "{{ gamay.health_timeout }}"
  delegate_to: "{{ gamay_inventory.api_host }}"
  vars: {ansible_become: false}
  when: not ansible_check_mode and (join_start is defined or not gamay_node.running)
