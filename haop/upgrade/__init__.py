"""`haop upgrade`: another major version, after a rehearsal on a clone, with the old data as the way back.

Begin with `request.py`, then `major.py`; `rehearsal.py` makes its plan. `jobs.py` runs `templates/upgrade/` on a node's
disk. `minor.py` changes to other programs of the same major version. The two versions are two values of `Cluster`.
"""
