---
# Named by digest, so that an upload never replaces the package that a failed upgrade must get back.
node_upload: /var/cache/gamay-{{ gamay_inventory.packages[gamay.package] }}{{ gamay.package | splitext | last }}
node_profile_is_file: "{{ gamay.profile.endswith('.toml') }}"
