---
gamay_package: "{{ inventory_dir }}/gamay_0.1.0-1_amd64.deb"

# Disks that are named here are formatted if they are empty. Use paths that survive a reboot.
gamay_skus:
  server-64gb-ssd:
    profile: server-64gb-ssd
    disks: [/dev/disk/by-path/pci-0000:41:00.0-nvme-1]
    options: {weight: 50}
  server-128gb-ssd:
    profile: server-128gb-ssd
    disks: [/dev/disk/by-path/pci-0000:41:00.0-nvme-1]
  server-128gb-6p4t-ssd:
    profile: server-128gb-6p4t-ssd
    disks: [/dev/disk/by-path/pci-0000:41:00.0-nvme-1]
  server-128gb-12t-ssd:
    profile: server-128gb-12t-ssd
    disks: [/dev/disk/by-path/pci-0000:41:00.0-nvme-1, /dev/disk/by-path/pci-0000:42:00.0-nvme-1]
    options: {weight: 200}

host_tuning_interrupts: true

# A shared deep store keeps the segments and the catalog when hosts are lost.
# gamay_deep_store: s3://BUCKET/gamay
# gamay_environment:
#   AWS_REGION: eu-central-1
#   AWS_ACCESS_KEY_ID: "{{ vault_access_key_id }}"
#   AWS_SECRET_ACCESS_KEY: "{{ vault_secret_access_key }}"
