# --- Functions of several scripts.

# An image may set libpq's variables for its own clients. Its PGPASSWORD would take precedence over every password file.
unset PGAPPNAME PGCHANNELBINDING PGDATESTYLE PGGSSENCMODE PGHOST PGHOSTADDR PGPASSWORD PGPORT PGREQUIREAUTH PGSERVICE PGSSLCERT \
    PGSSLKEY PGSSLMODE PGSSLNEGOTIATION PGSSLROOTCERT PGTARGETSESSIONATTRS
# A node keeps these for its server and the image's init scripts.
if [ "${0##*/}" != node.sh ]; then unset PGCLIENTENCODING PGDATABASE PGTZ PGUSER; fi

# For background loops. Not kill -0: that succeeds for a killed process until its parent has reaped it.
script_is_running() { [ -e "/proc/$$/exe" ]; }

# For psql during a failover. In Debian's images PATH leads to a wrapper in Perl, which takes seven times as long to start.
# shellcheck disable=SC2154 # every script that connects to PostgreSQL sets bin
find_psql() {
    if [ -z "$bin" ] && [ -x "/usr/lib/postgresql/${PG_MAJOR:-}/bin/psql" ]; then
        printf '%s' "/usr/lib/postgresql/$PG_MAJOR/bin/psql"
    else
        printf '%s' "${bin}psql"
    fi
}

# Runs psql in haop's own database. New or restored data may lack it until `haop up`: then psql runs in postgres, or in
# fallback_database. A server that has used up the connect timeout of two seconds gets no second attempt.
maintenance_psql() {  # connection string, arguments of psql; runs it through the command in psql_runner if that is set
    psql_server=$1
    shift
    read_clock
    psql_begun=$centiseconds
    ${psql_runner:-} "$(find_psql)" -XAtqw -d "$psql_server dbname=haop_maintenance" "$@" && return
    psql_status=$?
    read_clock
    if [ "$psql_status" != 2 ] || [ "$((centiseconds - psql_begun))" -ge 195 ]; then return "$psql_status"; fi
    # The session ends itself if the first attempt failed for another reason, as on a server that was starting.
    ${psql_runner:-} "$(find_psql)" -XAtqw -d "$psql_server dbname=${fallback_database:-postgres}" \
        -c "SELECT pg_terminate_backend(pg_backend_pid()) FROM pg_database WHERE datname = 'haop_maintenance'
            AND datallowconn AND datconnlimit = -1 AND has_database_privilege(oid, 'CONNECT')" "$@"
}

read_clock() {  # sets centiseconds, without starting a program
    if [ -r /proc/uptime ]; then read -r centiseconds _ </proc/uptime; else centiseconds=0.00; fi
    centiseconds=$((${centiseconds%.*} * 100 + 1${centiseconds#*.} - 100))  # a leading zero would mean octal
}

quoted() {  # quotes a value for a connection string
    case $1 in *[\\\']*) ;; *) printf "'%s'" "$1"; return ;; esac
    printf "'%s'" "$(printf '%s' "$1" | sed "s/[\\\\']/\\\\&/g")"
}

# shellcheck disable=SC2154 # every script that connects to PostgreSQL sets require_auth
auth_options() {  # connection options that keep the password from an unauthenticated server
    if [ -f "$HAOP_SECRETS/ca.crt" ]; then
        printf ' sslmode=verify-full sslrootcert=%s channel_binding=require' "$(quoted "$HAOP_SECRETS/ca.crt")"
    elif [ "$require_auth" ]; then
        printf ' require_auth=scram-sha-256'
    fi
}

# One sync of the file system is faster than the thousand fsyncs of initdb and pg_basebackup, and as durable.
# A failure ends the script, also where set -e is off: the kernel reports a lost write once, so a second try would pass.
# A plain sync cannot report one. It is used only where -f fails on /dev/null, too: sync or the kernel lacks it.
flush() {
    if flush_error=$(sync -f "$1" 2>&1); then return; fi
    if ! sync -f /dev/null 2>/dev/null; then sync; return; fi
    printf 'flush: error: cannot flush %s to disk: %s\n' "$1" "$flush_error" >&2
    exit 74
}

# The byte position of an LSN such as 0/3000148.
position() { printf '%s' "$((0x${1%/*} << 32 | 0x${1#*/}))"; }

# shellcheck disable=SC2154 # the caller sets size
segment_name() {  # timeline, position; uses size, the segment size
    printf '%08X%08X%08X' "$1" "$(($2 / size / (0x100000000 / size)))" "$(($2 / size % (0x100000000 / size)))"
}

lsn_of() { printf '%X/%X' "$(($1 >> 32))" "$(($1 & 0xffffffff))"; }
