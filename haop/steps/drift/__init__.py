"""Configuration drift: the edits that an owner makes as with a plain container, and that would not reach all nodes.

Begin with `carry.py`, the part of `haop up` that writes such edits into `haop.toml`; `feature.py` has their findings.
`alter_system.py` finds the settings of ALTER SYSTEM. `service.py` finds the edits of an adopted service: `reading.py`
and `server_settings.py` read the service, `comparison.py` compares it with the last reading, and `image.py` its image.
`reloadable.py` chooses the edits that `--yes` alone carries.
`rollback.py` tries each edit before the nodes get it, and takes back one with which a node does not start.
"""
