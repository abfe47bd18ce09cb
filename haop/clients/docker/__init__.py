"""Docker and Docker Compose; only this package talks to them. Begin with `containers.py`."""
