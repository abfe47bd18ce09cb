"""The data model: the specified and the observed cluster as frozen values. Standard library only, no I/O.

Begin with `config/spec.py` (specified), `status.py` (observed) and `health.py` (their differences).
"""
