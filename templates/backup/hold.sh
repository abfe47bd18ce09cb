# --- The user's own server keeps the WAL that is not archived yet, for as long as this service asks it to: see
# haop/steps/protect/sql/hold_wal.sql. The session is that of a WAL sender, which takes none of the application's connections,
# and delays no shutdown. It streams nothing, so it is no standby. If this service freezes, the server ends the session.

hold_wal() {
    has_warned=''
    while sleep 2 && script_is_running; do
        is_examined_server 2>/dev/null || continue
        if [ "$(query_primary "$can_hold" 2>/dev/null)" = f ]; then
            if [ -z "$has_warned" ]; then log_line WARNING "$cannot_hold"; fi
            has_warned=yes
            sleep 30
            continue
        fi
        print_ticks 1 | print_hold_statements |
            PGOPTIONS="$PGOPTIONS -c idle_session_timeout=15s" "$(find_psql)" -XAtqw -v ON_ERROR_STOP=1 \
                -d "$(conninfo read-write "$HAOP_REPLICATION_USER" '' '' haop_hold) dbname=haop_maintenance replication=database" |
            while read -r warning; do log_line WARNING "$warning"; done
    done
}

# A base backup and a question need a WAL sender each, too. The last slot is left to the user.
can_hold="SELECT to_regproc('public.haop_hold_wal') IS NOT NULL
    AND current_setting('max_wal_senders')::int >= 4 + (SELECT count(*) FROM pg_stat_replication WHERE application_name !~ '^haop_')
    AND current_setting('max_replication_slots')::int >= 2 + (SELECT count(*) FROM pg_replication_slots)"
cannot_hold='the server keeps WAL only up to wal_keep_size: it needs 4 free WAL senders, 2 free replication slots, and haop up'

# Prints a statement for each tick with the start of the newest segment; pg_receivewal has flushed the earlier ones. An idle
# server gets one for every fifth tick. The loop starts no program.
print_hold_statements() {
    segment_size
    ticks=0
    while script_is_running; do
        if [ "$((ticks % 5))" -eq 0 ] || ! is_idle; then
            for newest_file in "$wal"/0???????????????????????*; do :; done
            digits=${newest_file##*/} digits=${digits%%.*} digits=${digits#????????}
            case $digits in
                '' | *[!0-9A-F]*) echo 'SELECT public.haop_hold_wal(pg_current_wal_lsn());' ;;
                *) printf "SELECT public.haop_hold_wal('%s/%X');\n" "${digits%????????}" "$((0x${digits#????????} * size))" ;;
            esac
        fi
        ticks=$((ticks + 1))
        read -r _ || sleep 1
    done
}
