"""The access to the offsite store: its setup by `--offsite`, its changes, and the restore after a lost machine.

Begin with `access.py`, the address and the secrets of a store. `recovery_file.py` keeps them in one file, and
`client.py` runs commands of `offsite.sh` with them. `changes.py` tests their edits in `haop up`.
"""
