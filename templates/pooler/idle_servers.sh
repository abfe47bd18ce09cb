# --- Idle server connections in a database that is being dropped, renamed or copied.

# These statements lock the database, then wait five seconds for its sessions to end.
locked_databases="SELECT datname FROM pg_locks JOIN pg_database ON pg_database.oid = objid
    WHERE classid = 'pg_database'::regclass AND mode IN ('ShareLock', 'AccessExclusiveLock') AND datname !~ '[[:cntrl:]]'"

# A database with clients keeps its server connections: without a pooler, the clients would prevent the statement, too.
close_idle_servers() {
    locked=$(query_primary -c "$locked_databases") || return
    show POOLS 'database cl_active cl_waiting' | LOCKED=$locked awk -F '\t' '
        { clients[$1] += $2 + $3 }
        function reconnect(name) {
            if (name in clients && !clients[name]) { gsub(/"/, "\"\"", name); print "RECONNECT \"" name "\";" }
        }
        END { for (i = split(ENVIRON["LOCKED"], names, "\n"); i; i--) { reconnect(names[i]); reconnect(names[i] "_read") } }' |
        console 5 -f -
}
