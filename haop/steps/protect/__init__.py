"""`haop protect`: backups and alerts for the user's own container, which haop observes and does not manage.

Begin with `server.py`, which finds the container and decides whether it has the data of the backups. `runtime.py` and
`engine.py` make it a deployment, on which the commands of the core and of the backups run. `setup.py` has all that haop
adds to the database, `swap.py` the whole restore, and `command.py` the steps of `haop protect` itself.
"""
