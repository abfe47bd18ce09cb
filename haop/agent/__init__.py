"""The programs that run in the containers of a cluster. Begin with `watcher`.

In the Patroni image (compose/patroni/Dockerfile):

    start     the entry of a node: becomes Patroni
    watcher   one on each host: deletes the leader key of a dead primary, and defragments etcd
    reporter  a thread of the watcher: reports the containers and disks of its host, for metrics and notifications
    slots     a thread of the watcher: makes logical slots follow the primary
    fast_failover  a thread of the watcher: ends the lease of a silent host; `votes` decides, `fence` cuts
    pre_promote  with fast_failover: keeps Patroni from promoting a node that has lost the leader key
    etcd      the client of etcd that these share
    rewind    wraps pg_rewind for Patroni
    fault     injects the fault of a drill into a host
    probe     inspects a node's network, packages and watchdog for `haop doctor`

The image contains no other part of haop: this package imports none, and haop imports only `slots`, which the guard
runs, too. The image gets only the modules that it runs: a change to them replaces its containers at `haop up`.

Until then haop also works with the containers of an older release. So these stay compatible: the paths of the launchers
in /opt/haop, and the keys of watch.json and of `fault.Fault`.
"""
