---
argument_specs:
  stop:
    short_description: Claim the nodes of the current batch, then stop them
    description: Calls the cluster through gamay_api.
    options:
      gamay: &settings {type: dict, required: true, description: From the filter gamay.cluster.settings.}
      maintenance_reason: &reason {type: str, required: true, description: Identifies the claim.}
      maintenance_seconds: {type: int, required: true, description: How long the claim lasts.}
      maintenance_existing:
        type: str
        required: true
        choices: [respect, replace, renew]
        description: What to do with earlier claims that have this reason.
  start:
    short_description: Start the nodes of the current batch, and end their claim once they serve
    description: Calls the cluster through gamay_api.
    options:
      gamay: *settings
      maintenance_reason: *reason
