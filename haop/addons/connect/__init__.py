"""`haop dsn` and `haop psql`: how applications and people connect to the cluster. Begin with `dsn.py`."""
