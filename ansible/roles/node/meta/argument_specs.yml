---
argument_specs:
  main:
    short_description: Configure the service, and install the package on a host that has not joined
    options:
      gamay: &settings {type: dict, required: true, description: From the filter gamay.cluster.settings.}
      gamay_node: {type: dict, required: true, description: From the module gamay.cluster.node_info.}
      gamay_inventory: &inventory {type: dict, required: true, description: From gamay.cluster.check_inventory.}
      gamay_environment: {type: dict, no_log: true, description: Environment variables of the service.}
  upload:
    short_description: Copy the package to the host
    options:
      gamay: *settings
      gamay_inventory: *inventory
  install:
    short_description: Install the uploaded package while the node is stopped
    options:
      gamay: *settings
      gamay_inventory: *inventory
      node_feature_level: {type: int, description: The present feature level of the cluster.}
