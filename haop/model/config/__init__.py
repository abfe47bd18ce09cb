"""The tables of `haop.toml`, validated. Begin with `spec.py`; a sidecar's table is in its feature's `config.py`."""
