"""Faults, recovery and monitoring of clusters."""
