# --- Functions of several scripts.

# For what this script leaves in the background. Until its parent has waited for it, a process that was killed gets signals.
is_running() { [ -e "/proc/$$/exe" ]; }

quoted() {  # a value of a connection string
    printf "'%s'" "$(printf '%s' "$1" | sed "s/[\\\\']/\\\\&/g")"
}

# shellcheck disable=SC2154 # every script that connects to PostgreSQL sets major
verified() {  # the end of a connection string: no password for a foreign server
    if [ -f "$HAOP_SECRETS/ca.crt" ]; then
        printf ' sslmode=verify-full sslrootcert=%s channel_binding=require' "$(quoted "$HAOP_SECRETS/ca.crt")"
    elif [ "$major" -ge 16 ]; then
        printf ' require_auth=scram-sha-256'  # since libpq 16
    fi
}

# One sync of the file system is faster than the thousand fsyncs of initdb and pg_basebackup, and as durable.
flush() { sync -f "$1" 2>/dev/null || sync; }

# The byte position of an LSN such as 0/3000148.
position() { printf '%s' "$((0x${1%/*} << 32 | 0x${1#*/}))"; }

# shellcheck disable=SC2154 # who calls it knows the size
segment_name() {  # timeline, position; uses size, the segment size
    printf '%08X%08X%08X' "$1" "$(($2 / size / (0x100000000 / size)))" "$(($2 / size % (0x100000000 / size)))"
}

lsn_of() { printf '%X/%X' "$(($1 >> 32))" "$(($1 & 0xffffffff))"; }
