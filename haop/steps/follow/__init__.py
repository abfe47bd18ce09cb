"""A second machine: `haop follow` keeps a standby of a Compose cluster there, and `haop promote` makes it the cluster.

Begin with `setup.py` and `promotion.py`. `link.py` is the service through which the two machines talk, and
`haop/core/state/records/pairing.py` has their roles.
"""
