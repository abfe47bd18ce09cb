"""`haop restore machine`: brings a project back on a new machine, from nothing but its offsite store.

Begin with `command.py`. It writes the project that `plan.py` describes, then does what `haop restore cluster` does.
"""
