"""`haop move`: takes a cluster to several hosts, or back. Begin with `request`, then `procedure`.

`successor` writes the new project, `configuration` decides what it inherits, and `services` moves backups and alerts.
"""
