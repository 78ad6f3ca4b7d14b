---
maintenance_hosts: "{{ ansible_play_batch }}"
