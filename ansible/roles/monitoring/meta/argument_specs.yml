---
argument_specs:
  main:
    short_description: Run a Prometheus that scrapes every node and evaluates Gamay's alerts
    description: Replaces the host's Prometheus config. Calls the cluster through gamay_api.
    options:
      monitoring_urls: {type: list, elements: str, required: true, description: One URL for each node.}
      monitoring_source: {type: str, required: true, description: A host that has the Gamay package.}
      monitoring_listen: {type: str, description: The address of Prometheus. It has no login.}
      monitoring_scrape_seconds: {type: int, description: The scrape interval.}
      monitoring_alertmanagers: {type: list, elements: str, description: Addresses with their ports.}
