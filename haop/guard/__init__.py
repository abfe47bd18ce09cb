"""The guard: automatic failover on one machine. It probes, decides, fences, promotes and repairs.

Begin in `loop.py`; `decide.py` has the rules.
"""
