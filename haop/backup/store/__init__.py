"""The offsite store: the program that uploads to it and reads it, its setup by `--offsite`, and its findings.

Begin with `rules/`, the pure decisions about the store's objects. `worker/` carries them out with rclone, in a process
of its own. `remote.py` and `failures.py` say how rclone reaches a store and why it has failed, also for the snapshots
of the files.

`access.py` has the address and the secrets of a store. `recovery_file.py` keeps them in one file, and `client.py` runs
the program with them, without a project. Only `hooks.py` knows a cluster.
"""
