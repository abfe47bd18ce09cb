"""The steps from the user's own container to three hosts. Each keeps the application's address, backups and alerts.

`protect/` adds backups to a container. `adoption/` makes the container a cluster, and `drift/` carries later edits of
its service to the nodes. `follow/` adds a second machine, with `file_sync/` for the files and `peer/` for the
connection. `move/` goes to Patroni. Begin with `protect/command.py`.
"""
