"""Rebalances, maintenance, upgrades and migrations."""
