"""Stored state: declarations, writers, the state directory and its mirror."""
