"""The connection between a source and its follower, which `haop.steps.follow` and `haop.steps.file_sync` share.

`settings.py` reads the table `[follow]`, `channel.py` sends requests over TLS, and `relay.py` joins two connections.
"""
