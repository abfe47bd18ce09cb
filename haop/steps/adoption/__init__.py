"""`haop adopt`: turns an existing PostgreSQL container into a cluster.

Begin with `plan.py`, which inspects the container and builds the plan from `problems.py` and `rules.py`, unless
`begun.py` finds an adoption to go on with. `adopt.py` executes the plan, and `undo.py` reverts it. A version that is
too old for a cluster comes by `dump.py`.
`request.py` has the dialogue with the operator, `repair.py` handles a service that is adopted already, and `feature.py`
has the hooks in other commands. `haop.application` reads and writes the override.
"""
