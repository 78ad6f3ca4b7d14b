---
maintenance_nodes: "{{ maintenance_hosts | map('extract', hostvars, ['gamay_node', 'id']) }}"
maintenance_urls: "{{ maintenance_hosts | map('extract', hostvars, ['gamay', 'url']) }}"
