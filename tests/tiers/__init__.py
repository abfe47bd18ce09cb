"""Test selection: the tiers of tests/README.md. Begin with `plugin.py`."""
