---
gamay:
  children:
    zone_a:
      vars: {gamay_zone: a}
      hosts:
        a1: {ansible_host: 192.0.2.11}
        a2: {ansible_host: 192.0.2.12}
    zone_b:
      vars: {gamay_zone: b}
      hosts:
        b1: {ansible_host: 192.0.2.21}
        b2: {ansible_host: 192.0.2.22}
    zone_c:
      vars: {gamay_zone: c}
      hosts:
        c1: {ansible_host: 192.0.2.31}
        c2: {ansible_host: 192.0.2.32}

controllers:
  vars:
    gamay_roles: [controller, broker]
  hosts: {a1: {}, b1: {}, c1: {}}

servers:
  vars:
    gamay_roles: [server]
    gamay_sku: server-128gb-ssd
  hosts: {a2: {}, b2: {}, c2: {}}

# Optional: hosts that run Prometheus.
gamay_monitoring:
  hosts:
    monitor: {ansible_host: 192.0.2.41}
