"""Drivers, protocols, the REST API and the console."""
