"""The runtime `local`: services are processes of this machine. Begin with `runtime.py`."""
