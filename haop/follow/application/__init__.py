"""The follower's copy of an adopted application's files, which rsync fetches through the link.

`places.py` says what is copied, and `containers.py` runs the two ends: `sender.py` on the source, and `receiver.py` on
the follower.
"""
