---
- name: Install the package
  gamay.cluster.install:
    path: "{{ node_upload }}"
    sha256: "{{ gamay_inventory.packages[gamay.package] }}"
    feature_level: "{{ node_feature_level | default(omit) }}"
