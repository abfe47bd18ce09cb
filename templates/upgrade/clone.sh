# --- The clone of the primary, on the primary's disk.

# Follows the primary until haop has shut it down, and the clone has replayed its last record.
follow() {
    isolate "$old"
    {
        printf '%s\n' "$HAOP_SETTINGS"  # again: a standby needs the primary's limits
        setting primary_conninfo "$(conninfo)"
        setting wal_receiver_create_temp_slot on
    } >>"$old/postgresql.auto.conf"
    : >"$old/standby.signal"
    own "$old/standby.signal"
    start_server "$old" 'the clone does not start'
    flush "$old"
    echo following
    await_file converting
    await_shutdown
    last=$(control_value "$PGDATA" 'Latest checkpoint location')
    tries=0
    until [ "$(sql -c "SELECT pg_last_wal_replay_lsn() > '$last'")" = t ]; do
        tries=$((tries + 1))
        if [ "$tries" -gt 1000 ]; then fail "the clone has not replayed the primary's last record, at $last" "$private/log"; fi
        sleep 0.02
    done
    stop_server
    rm "$old/standby.signal"
    : >"$old/postgresql.auto.conf"
}

# A primary streams until its shutdown checkpoint is written. One that was killed writes none.
await_shutdown() {
    tries=0 misses=0
    until [ "$(control_value "$PGDATA" 'Database cluster state' 2>/dev/null)" = 'shut down' ]; do
        if [ "$((tries += 1))" -ge 50 ]; then  # about once a second
            tries=0 misses=$((misses + 1))
            if [ "$(sql -c 'SELECT status FROM pg_stat_wal_receiver')" = streaming ]; then misses=0; fi
            if [ "$misses" -ge 10 ]; then fail 'the primary has not shut down cleanly, or the clone has lost it'; fi
        fi
        sleep 0.02
    done
}

# Unlogged tables are not in the WAL. The primary has written them out when it shut down.
copy_unlogged() {
    init_forks=$(cd "$PGDATA" && find base -name '*_init')
    for fork in $init_forks; do
        table=$PGDATA/${fork%_init}
        for file in "$table" "$table".* "$table"_fsm* "$table"_vm*; do
            if [ -f "$file" ]; then cp -p "$file" "$old/${fork%/*}/"; fi
        done
    done
}

require_same_end() {  # the primary's data directory
    if [ "$(control_value "$1" 'Database cluster state') $(control_value "$1" 'Latest checkpoint location')" != "shut down $last" ]; then
        fail 'the old primary was started again'
    fi
}

keep_settings() {  # those of ALTER SYSTEM, of the image and of init scripts
    altered=$PGDATA/postgresql.auto.conf
    if [ ! -e "$altered" ]; then altered=/dev/null; fi
    sed -E '/^(primary_conninfo|primary_slot_name|synchronous_standby_names|synchronized_standby_slots|haop[.]before_)/d' \
        "$altered" >"$work/postgresql.auto.conf"
    for name in haop-image.conf haop-initial.conf; do
        if [ -f "$PGDATA/$name" ]; then cp "$PGDATA/$name" "$work/"; fi
    done
    if [ "${PGDATA##*/}" != 'haop' ]; then return; fi
    for name in pg_hba.conf pg_ident.conf; do  # those of an adopted container, for haop adopt --undo
        for file in "$PGDATA/$name" "$PGDATA/$name.adopted"; do
            if [ -f "$file" ]; then cp "$file" "$work/$name.adopted"; fi
        done
    done
}

# The dump is that of the old pg_dumpall: a minor release may store something that an earlier release of a later version does not know.
from_old() { client "$@"; }

# The clone is deleted afterwards, so its catalog may lie: the dump then creates the databases with that locale.
change_ctype() {
    echo "UPDATE pg_database SET datctype = :'ctype' WHERE datctype IN ('C', 'POSIX') AND pg_encoding_to_char(encoding) = 'UTF8'" |
        sql -v ctype="$HAOP_CTYPE" 2>"$private/why" || fail 'the locale cannot be changed' "$private/why"
}

clone() {  # method, whether it is final
    base_backup
    : >"$old/postgresql.conf"
    : >"$old/postgresql.auto.conf"
    if [ "${2:-}" ]; then follow; fi
    isolate "$old"
    progress 'end the recovery of the clone'
    as_postgres "${bin}postgres" --single -D "$old" postgres </dev/null >"$private/why" 2>&1 ||
        fail 'the clone cannot be recovered' "$private/why"
    if [ "$(ls "$old/pg_twophase")" ]; then fail 'there are prepared transactions; see pg_prepared_xacts'; fi
    keep_settings
    if [ "${2:-}" ]; then
        copy_unlogged
        if [ "$in_container" ] && command -v flock >/dev/null; then flock "$PGDATA.lock" true; fi  # its last process exits
        tries=0  # Patroni holds no such lock
        while [ -e "$PGDATA/postmaster.pid" ] && [ "$((tries += 1))" -lt 500 ]; do sleep 0.02; done
        set_aside
        require_same_end "$aside/data"
    fi
    if [ "$1" = dump ]; then
        start_server "$old" 'the clone does not start'
        if [ "$HAOP_CTYPE" ]; then change_ctype; fi
        mkfifo "$work/dump"
    fi
    : >"$work/cloned"
    echo cloned
    if [ "$1" = dump ]; then
        dump
        if [ "${2:-}" ]; then list_contents from_old; else list_contents from_old digests; fi
        stop_server
    fi
}
