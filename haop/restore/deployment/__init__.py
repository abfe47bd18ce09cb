"""`haop restore deployment`: takes the images, the files and the database back to just before a deployment.

Begin with `procedure.py`, which carries out what `plan.py` has planned.

- `history.py` finds the deployments in the snapshots, and `overview.py` lists them.
- `commits.py` reads the WAL around one, `moment.py` finds where the new version began to write, and `destination.py`
  chooses the state to which the application returns.
- `files.py` and `containers.py` stage and swap their parts, and `sharing.py` refuses if another stack uses one.
"""
