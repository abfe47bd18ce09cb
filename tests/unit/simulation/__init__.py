"""A cluster in simulated time, with the real decisions of the guard and the real failover of the engine.

`world` has the servers and the invariants, `engine` connects haop's engine to them, `guard` is the guard's loop, and
`events` has the faults and the operator.
"""
