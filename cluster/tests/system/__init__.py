"""Tests of the built binary. `make system` runs them."""
