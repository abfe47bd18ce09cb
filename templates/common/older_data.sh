# --- Data from an earlier time, before a server with a network starts on them.

# Prints one line of SQL. The data may have an older password of haop's superuser, or lack that role; the other passwords
# are set later. A subscription would skip what its publisher has sent since that time, so it is disabled.
older_data_sql() {  # the superuser's name; a file with its password that the server can read, and whose path has no quote
    # shellcheck disable=SC2016 # the dollars are those of SQL
    printf '%s ' 'DO $$BEGIN' "SET LOCAL password_encryption = 'scram-sha-256';" \
        "IF to_regrole('postgres') IS NULL THEN CREATE ROLE postgres LOGIN SUPERUSER; END IF;" \
        "IF to_regrole('$1') IS NULL THEN CREATE ROLE $1; END IF;" \
        "IF '$1' = 'postgres' AND to_regrole('haop_admin') IS NOT NULL THEN ALTER ROLE haop_admin NOLOGIN PASSWORD NULL; END IF;" \
        "EXECUTE format('ALTER ROLE $1 LOGIN SUPERUSER PASSWORD %L', rtrim(pg_read_file('$2'), chr(10)));" \
        'UPDATE pg_subscription SET subenabled = false; END$$'
    echo
}

# Runs that SQL without a server, through the command in runner if that is set. Its errors are on standard error.
prepare_older_data() {  # data directory, the two arguments of older_data_sql, more options of postgres
    directory=$1 statement=$(older_data_sql "$2" "$3")
    shift 3
    printf '%s\n' "$statement" | ${runner:-} "${bin:-}postgres" --single -D "$directory" -c archive_mode=off -c synchronous_standby_names= \
        -c exit_on_error=on -c default_transaction_read_only=off -c statement_timeout=0 -c search_path=pg_catalog \
        -c log_error_verbosity=terse -c log_statement=none "$@" template0 >/dev/null
}

# Replaces PostgreSQL's reason for the newest timeline, so that the archive takes that timeline for a restore.
note_restore() {  # data directory, the time, the note
    history=$(find "$1/pg_wal" -name '????????.history' | sort | tail -n 1)
    noted=$(awk -F '\t' -v note="haop restore at=$2 $3" '
        NF { if (last) print last; last = $0; entry = $1 "\t" $2 } END { print entry "\t" note }' "$history")
    printf '%s\n' "$noted" >"$history"
}
