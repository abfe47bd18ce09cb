"""Random histories with mistakes, for `test_random_changes.py`."""
