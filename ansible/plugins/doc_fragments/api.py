class ModuleDocFragment:
    DOCUMENTATION = """
options:
  api:
    description: How to reach the cluster.
    type: dict
    required: true
    suboptions:
      controllers: {description: The HTTPS URLs of the controllers., type: list, elements: str, required: true}
      ca: {description: The CA certificates in PEM., type: str, required: true}
      token: {description: The token of an administrator., type: str, required: true}
"""
