"""`haop list`: the projects on this machine, and the PostgreSQL containers that haop does not protect.

Begin with `survey.py`. `discovery.py` finds what there is, `projects.py` and `containers.py` examine one of each, and
`workers.py` gives each examination a process of its own.
"""
