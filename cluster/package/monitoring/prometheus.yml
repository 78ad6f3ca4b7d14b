# An example. Use one scrape job per cluster: the dashboards and alerts tell clusters apart by the label `job`.
global:
  scrape_interval: 15s
rule_files:
  - /usr/share/gamay/monitoring/alerts.yml
scrape_configs:
  - job_name: gamay
    scheme: https
    tls_config:
      ca_file: /etc/prometheus/gamay-ca.pem
    # The token of a user with READ on all tables.
    authorization:
      credentials_file: /etc/prometheus/gamay.token
    static_configs:
      # One port per process: 9000 if it is a controller, else 8099 if it is a broker, else 8097.
      - targets: ["192.0.2.1:9000", "192.0.2.2:8099", "192.0.2.3:8097"]
