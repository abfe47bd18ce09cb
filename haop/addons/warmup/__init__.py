"""Before a switchover, loads the standby's cache with the pages that the primary has in its own.

Begin with `feature.py`, which decides whether to do it. `cache.py` lists and loads the pages.
"""
