"""`haop restore rows`: brings back the rows that a condition chooses. Begin with `restore.py`.

A recovered copy is physical, so a row has the same file and ctid there as in the WAL. `state.py` runs the condition on
such a copy, and `kept.py` stores the matching rows, their dependents and their parents. `journal.py` follows each
through the WAL, which tells when it was changed or deleted, but none of its values. `runs.py` and `mistakes.py` group
those deletes, and `search.py` finds the moments with them; `unseen.py` says where else to look. If the rows have
several changes, `edits.py` lists them, and the operator takes one of `choices.py`. `nearby.py` finds the deletes that
no foreign key explains, and `steps.py` the columns that those commits have changed. `selection.py` decides which rows
return, with the live rows from `primary.py`, and `merging.py` joins the rows of several moments. `dropped.py` adds a
dropped column again. The undo's code in the folder above does the rest.
"""
