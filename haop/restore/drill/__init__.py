"""The offsite drill: restores a lost machine from the store into scratch space, and compares it with production.

Begin with `run.py`. `scratch.py` has the containers or processes in which the scripts of a real restore run, and
`schedule.py` starts the drill by itself.
"""
