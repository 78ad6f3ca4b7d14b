---
# Tests both directions between the hosts in ports_new and their peers. Listeners stand in for nodes that do not run yet.
- name: Find the members outside this run
  gamay.cluster.request:
    api: "{{ gamay_api }}"
    path: /cluster/status
    fields: [nodes]
  delegate_to: "{{ gamay_inventory.api_host }}"
  vars: {ansible_become: false}
  run_once: true
  # This run may be the one that brings the controllers back.
  ignore_errors: true
  when:
    - ports_ask_cluster | default(true)
    - ansible_play_hosts | length < groups.gamay | length
    - (gamay.secrets_dir ~ '/admin.token') is exists
  register: ports_status

- name: List the peers
  ansible.builtin.set_fact:
    ports_running: >-
      {{ ansible_play_hosts | reject('in', ports_new) | map('extract', hostvars) | selectattr('gamay_node.running')
         | map(attribute='inventory_hostname') }}
    ports_outside: >-
      {{ ports_status.json.nodes | default([]) | selectattr('state', 'eq', 'up') | map(attribute='hostId') | unique
         | select('in', gamay_inventory.endpoints) | reject('in', ansible_play_hosts) }}
  run_once: true

- name: Listen on the node's ports
  gamay.cluster.port_listener:
    address: "{{ gamay.address }}"
    ports: "{{ gamay.ports }}"
    pid: "{{ gamay_node.pid }}"
  when: inventory_hostname in ports_new
  register: ports_bound

- name: Probe the other hosts
  vars:
    # If a member's ports change, those outside this run may still have their previous ones.
    peers: "{{ ports_new + (ports_running if inventory_hostname in ports_new else []) + ([] if gamay_node.id else ports_outside) }}"
  gamay.cluster.port_probe:
    source: "{{ gamay_inventory.endpoints[inventory_hostname] }}"
    targets: "{{ peers | map('extract', gamay_inventory.endpoints) | gamay.cluster.probe_peers(inventory_hostname, 8) }}"
  register: ports_outgoing

- name: Probe from the members outside this run
  gamay.cluster.port_probe:
    source: "{{ item }}"
    targets: ["{{ gamay_inventory.endpoints[inventory_hostname] }}"]
  loop: "{{ ports_outside | map('extract', gamay_inventory.endpoints) | gamay.cluster.probe_peers(inventory_hostname, 1) }}"
  loop_control:
    label: "{{ item.name }}"
  delegate_to: "{{ item.name }}"
  ignore_unreachable: true
  when: inventory_hostname in ports_new
  register: ports_incoming

- name: Stop listening
  gamay.cluster.port_listener:
    address: "{{ gamay.address }}"
  when: inventory_hostname in ports_new

- name: Refuse closed ports
  vars:
    problems: >-
      {{ ([ports_bound, ports_outgoing] + ports_incoming.results | default([])) | map(attribute='problems', default=[]) | flatten }}
  ansible.builtin.fail:
    msg: "{{ problems[:20] | join('; ') }}. Open or free these ports. No node was started or changed."
  when: problems | length > 0
