"""`haop restore machine`: brings a project back on a new machine, from nothing but its offsite store.

Begin with `procedure.py`. It writes the project that `plan.py` describes, and then takes the steps of `../nodes.py`.
"""
