"""The runtime `compose`: services are containers of one Compose project. Begin with `runtime.py`."""
