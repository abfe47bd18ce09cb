"""The programs that run in the containers of a cluster. Begin with `watcher`.

In the Patroni image (compose/patroni/Dockerfile):

    start     the entry of a node: becomes Patroni, through `patroni`
    data_directory  before that: notices a disk that is not mounted, and removes stale lock files
    postmaster  a thread beside Patroni: wakes it when PostgreSQL was killed
    watcher   one on each host: deletes the leader key of a dead primary, starts failed services, defragments etcd
    docker_socket  notices that the mounted socket of Docker has a successor
    reporter  a thread of the watcher: reports the containers and disks of its host, for metrics and notifications
    slots     a thread of the watcher: makes logical slots follow the primary
    fast_failover  a thread of the watcher: ends the lease of a silent host; `votes` decides, `fence` cuts
    pre_promote  with fast_failover: keeps Patroni from promoting a node that has lost the leader key
    etcd      the client of etcd that these share
    transport  HTTPS to etcd and Patroni, also for haop itself
    maintenance  the database of haop's and Patroni's sessions
    rewind    wraps pg_rewind for Patroni
    clone     wraps pg_basebackup for Patroni
    wal_saver keeps the WAL that these two discard, and reports lost commits; `diverged_wal` finds that WAL
    last_primary  Patroni's callback: marks the primary, so that the loss of its data is reported
    promotion_record  in that callback: why commits may not have waited for the new primary; see `commit_settings`
    fault     injects the fault of a drill into a host
    probe     inspects a node's network, packages and watchdog for `haop doctor`

The containers get the whole package (`haop.system.package`), but their image has only Patroni's libraries, and Debian's
Python, from 3.11 on. So these programs import no other part of haop; and haop imports
only `transport`, `votes`, `pause_timer`, `wal_saver`,
`commit_settings`, `maintenance`, `statistics`, and `slots` and `docker_socket`, which the guard runs, too.

`haop up` replaces the containers of an older release one by one, while the others keep running. So these stay the same:
the paths of the launchers in /opt/haop, and the keys of watch.json and of `fault.Fault`.
"""
