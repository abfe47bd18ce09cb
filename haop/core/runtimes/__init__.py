"""Runtimes run services and know nothing about replication. Begin with `base.py`, their interface."""
