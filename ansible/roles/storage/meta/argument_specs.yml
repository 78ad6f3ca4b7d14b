---
argument_specs:
  main:
    short_description: Format and mount the data disks
    options:
      storage_disks: {type: list, elements: path, required: true, description: Only empty disks are formatted.}
      storage_path: {type: path, required: true, description: The mount point.}
