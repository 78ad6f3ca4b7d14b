---
- name: Read the scrape token
  ansible.builtin.slurp:
    src: /etc/prometheus/gamay.token
  failed_when: false
  no_log: true
  register: monitoring_saved

- name: Install Prometheus
  ansible.builtin.apt:
    name: prometheus
    install_recommends: false
    update_cache: "{{ monitoring_saved.content is undefined }}"
    # It must not start before it has its listen address.
    policy_rc_d: 101
  when: monitoring_saved.content is defined or not ansible_check_mode

- name: Provide a scrape token
  gamay.cluster.metrics_token:
    api: "{{ gamay_api }}"
    user: prometheus
    current: "{{ monitoring_saved.content | default('') | b64decode }}"
  delegate_to: "{{ gamay_inventory.api_host }}"
  vars: {ansible_become: false}
  throttle: 1
  no_log: true
  register: monitoring_new

- name: Write the scrape token
  ansible.builtin.copy:
    content: "{{ monitoring_new.token | default(monitoring_saved.content | default('') | b64decode) }}"
    dest: /etc/prometheus/gamay.token
    group: prometheus
    mode: "0640"
  diff: false
  no_log: true

- name: Write the CA certificates
  ansible.builtin.copy:
    src: "{{ gamay_inventory.secrets_dir }}/ca.pem"
    dest: /etc/prometheus/gamay-ca.pem
    mode: "0644"
  notify: Restart Prometheus

- name: Read the alerts of the installed package
  ansible.builtin.slurp:
    src: /usr/share/gamay/monitoring/alerts.yml
  delegate_to: "{{ monitoring_source }}"
  register: monitoring_alerts

- name: Write the alerts
  ansible.builtin.copy:
    content: "{{ monitoring_alerts.content | b64decode }}"
    dest: /etc/prometheus/gamay-alerts.yml
    mode: "0644"
  notify: Restart Prometheus

- name: Write the Prometheus config
  ansible.builtin.template:
    src: prometheus.yml.j2
    dest: /etc/prometheus/prometheus.yml
    mode: "0644"
    backup: true
    validate: promtool check config %s
  notify: Restart Prometheus

- name: Set the listen address
  ansible.builtin.copy:
    content: |
      # Managed by Ansible.
      ARGS="--web.listen-address={{ monitoring_listen }}"
    dest: /etc/default/prometheus
    mode: "0644"
    backup: true
  notify: Restart Prometheus

- name: Start Prometheus
  ansible.builtin.systemd_service:
    name: prometheus
    state: started
    enabled: true
  when: monitoring_saved.content is defined or not ansible_check_mode
