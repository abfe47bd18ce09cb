"""Brings what earlier releases have stored into today's format, which is the only one that the other packages know.

Begin with `migrate` in `files.py`, which has the steps in their order. Each step can be repeated, also after a kill.

    readers    convert in memory, for every command and for the guard
    files      the steps that rewrite `haop.toml` and the records, in each command that takes the project's lock
    servers    the steps that need a running server, in `haop up` and after a restore
    feature    the hooks through which `haop up` and the restores take both kinds of steps
    records    the number of the stored format, and the copies of the rewritten files

Repositories and stores are never migrated, because they may be locked. Their readers are in `haop.backup`.
"""
