"""Drills: each injects one fault under load, and measures its effect on clients.

Begin with `run.py`, which lists the phases of a run. `scenarios/` has the faults, `workload.py` the clients, and
`ledger/` their recorded operations. `measure.py` computes the figures and the verdict, which `report.py` stores.
"""
