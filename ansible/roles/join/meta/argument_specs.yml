---
argument_specs:
  main:
    short_description: Start the cluster if there is none, join the other hosts, and wait until all serve
    description: Calls the cluster through gamay_api.
    options:
      gamay: {type: dict, required: true, description: From the filter gamay.cluster.settings.}
      gamay_node: {type: dict, required: true, description: From the module gamay.cluster.node_info.}
      gamay_inventory: {type: dict, required: true, description: From gamay.cluster.check_inventory.}
