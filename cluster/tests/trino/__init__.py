"""Compares a real Trino, through its Pinot connector, with direct queries."""
