"""The guard: automatic failover on one machine. It probes, decides, fences, promotes and repairs.

Begin with `loop.py`; `decide.py` has the rules.

The guard reports an error of its own and continues, refuses a decision that would violate one of its rules, and uses a
monotonic clock. A lock admits only one guard. Nothing that the guard starts inherits its priority.
"""
