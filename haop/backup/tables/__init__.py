"""`haop restore --table` and `--schema`. Begin with `restore.py`."""
