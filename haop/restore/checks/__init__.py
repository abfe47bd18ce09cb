"""The checks of a restore's preflight, one subject in each file. `haop/restore/preflight.py` runs them."""
