"""Docker and Docker Compose; only this package talks to them. Begin with `daemon.py` and `containers.py`."""
