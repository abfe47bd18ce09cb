"""`haop report`: one archive for a support request, with only what a list allows.

Begin with `parts.py`, which lists the files. `configuration.py`, `logs.py` and `redaction.py` decide what they keep.
"""
