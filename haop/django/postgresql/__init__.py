"""Django's PostgreSQL backend, with connections that follow a failover. Begin with `base.py`."""
