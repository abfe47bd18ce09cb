"""A cluster and its life: the configuration, the stored state, and the commands from `haop init` to `haop failover`.

From the top down, `operations/` has a file for each command, `cluster/` joins a project with its engine and runtime,
`engines/` make services a cluster, `runtimes/` run services, `project/` is the folder, and `state/` has the records.
The core imports no feature: it calls the hooks of `cluster/feature.py`. Begin with `operations/status.py`.
"""
