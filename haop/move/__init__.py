"""`haop move`: takes a cluster to several hosts, or back. Begin with `hand_over`.

`successor` writes the new project, `configuration` decides what it inherits, and `services` moves backups and alerts.
"""
