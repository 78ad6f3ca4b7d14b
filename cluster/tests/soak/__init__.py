"""The soak test: random operations and faults on real processes, checked against a model. See `make soak`."""
