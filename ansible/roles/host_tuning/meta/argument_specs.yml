---
argument_specs:
  main:
    short_description: Apply the kernel settings that gamay doctor recommends
    options:
      host_tuning_sysctl: {type: dict, description: Values by sysctl name.}
      host_tuning_sysfs: {type: dict, description: Values by path or glob pattern.}
      host_tuning_interrupts: {type: bool, description: Spread the interrupts of the interface with gamay.address.}
