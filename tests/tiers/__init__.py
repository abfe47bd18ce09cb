"""Which tests a run takes: the tiers of tests/README.md. Begin with `plugin.py`."""
