"""Compatibility with released versions: public names, JSON keys, and their clusters."""
