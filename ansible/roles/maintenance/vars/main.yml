---
maintenance_nodes: "{{ ansible_play_batch | map('extract', hostvars, ['gamay_node', 'id']) }}"
maintenance_urls: "{{ ansible_play_batch | map('extract', hostvars, ['gamay', 'url']) }}"
