"""`haop restore --table` and `--schema`. Begin with `restore.py`.

The numbered files of `sql/` run in a recovered copy. `manifest.py` reads their output, and `load.py` loads it into new
schemas. `move_back.py` plans the way from there, with `moves.py` and `steps.py`; `move_back_file.py` writes it as SQL.
"""
