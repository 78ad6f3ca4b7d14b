---
- name: Read the CA's key
  ansible.builtin.slurp:
    src: "{{ gamay_inventory.endpoints[inventory_hostname].data_dir }}/tls/ca-key.pem"
  no_log: true
  register: ca_key

- name: Keep the key if it is current
  vars:
    certificate: "{{ (ca_key.content | b64decode).split('-----BEGIN CERTIFICATE-----') | last | trim }}"
  block:
    # A controller that was restored from a backup must not replace the current key by a retired one.
    - name: Refuse the key of another CA
      ansible.builtin.fail:
        msg: >-
          The CA's key was not saved, because {{ gamay_inventory.secrets_dir }}/ca.pem lacks the CA of this controller.
          Compare it with caBundle in gamay cluster certificates --json.
      when: certificate not in gamay_api.ca

    - name: Save the CA's key
      ansible.builtin.copy:
        content: "{{ ca_key.content | b64decode }}"
        dest: "{{ gamay_inventory.secrets_dir }}/ca-key.pem"
        mode: "0600"
      delegate_to: localhost
      vars: {ansible_become: false}
      diff: false
      no_log: true
