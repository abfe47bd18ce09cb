"""The commands that say what is wrong, and why. They may look at every feature.

`doctor/` examines the configuration and the machine, `check/` compares the nodes' rows, `inventory/` lists all projects
of the machine, and `report/` packs what a bug report needs. Begin with `doctor/__init__.py`.
"""
