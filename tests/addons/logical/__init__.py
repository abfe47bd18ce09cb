"""Logical replication: real consumers through switchovers and failovers."""
