---
- name: Refuse a host with an unfinished change
  ansible.builtin.fail:
    msg: >-
      Another run has not finished changing this host. If that run has ended, pass -e gamay_resume=true,
      which first gives the host its previous settings and package back.
  when: gamay_node.interrupted and not gamay.resume
