# --- PgBouncer's console, configuration file and list of users.

# The user that runs PgBouncer can use the console through the Unix socket, without a password. The socket is opened
# through a file descriptor, because the folder's path may exceed the limit for socket paths.
console() {  # seconds, arguments of psql
    seconds=$1
    shift
    PGOPTIONS='' timeout "$seconds" "${bin}psql" -XAtqw -h /proc/self/fd/4 -p "$HAOP_PORT" -U pgbouncer -d pgbouncer "$@" 4<"$state"
}

# Prints the rows of a SHOW command, with tabs between the columns. Their positions differ between versions of PgBouncer.
show() {  # the subject; the names of the wanted columns, with spaces
    console 5 -F "$(printf '\t')" -P tuples_only=off -P footer=off -c "SHOW $1" | awk -F '\t' -v wanted="$2" '
        BEGIN { count = split(wanted, names, " ") }
        NR == 1 { for (i = 1; i <= NF; i++) column[$i] = i; next }
        {
            row = $column[names[1]]
            for (i = 2; i <= count; i++) row = row "\t" $column[names[i]]
            print row
        }'
}

reload() { until console 5 -c RELOAD 2>/dev/null || ! script_is_running; do sleep 0.1; done; }  # PgBouncer may be starting

version() {  # PATH may lead to another PgBouncer than the package's
    program=$("$pgbouncer" --version | sed -n 's/^PgBouncer //p')
    package=$(dpkg-query -W -f '${Version}' pgbouncer 2>/dev/null) || package=
    case $package in "$program"*) echo "$package" ;; *) echo "$program" ;; esac
}

version_is_before() {  # a version 1.x
    minor=${installed#*.}
    [ "${installed%%.*}" = 1 ] && [ "${minor%%[!0-9]*}" -lt "${1#*.}" ]
}

configure() {
    if [ -f "$HAOP_SECRETS/ca.crt" ]; then
        # Without client_tls_ca_file, PgBouncer needs the system's certificates, which an image may lack.
        tls="server_tls_sslmode = verify-full
server_tls_ca_file = $HAOP_SECRETS/ca.crt
client_tls_sslmode = $HAOP_TLS
client_tls_ca_file = $HAOP_SECRETS/ca.crt
client_tls_cert_file = $HAOP_SECRETS/server.crt
client_tls_key_file = $HAOP_SECRETS/server.key"
    else
        tls='server_tls_sslmode = disable'
    fi
    if version_is_before 1.21; then prepared=; else prepared='max_prepared_statements = 200'; fi
    cat >"$ini.new" <<INI
[databases]
%include $state/writes
%include $state/reads
[pgbouncer]
listen_addr = $HAOP_LISTEN
listen_port = $HAOP_PORT
unix_socket_dir = /proc/self/fd/4
pool_mode = transaction
# No max_user_connections: idle sessions of one database would keep the clients of another waiting.
default_pool_size = $(cat "$HAOP_SECRETS/size")
max_client_conn = $clients
$prepared
server_reset_query = $(reset_query)
server_reset_query_always = 1
auth_type = scram-sha-256
auth_file = $state/users
auth_query = SELECT * FROM haop_pooler.credentials(\$1)
$tls
log_connections = 0
log_disconnections = 0
log_stats = 0
# Its default of 15 s would be the outage of each failover. A SET would be undone by RELOAD.
server_login_retry = 0.1
# A stopped container has no name, and may get another address.
dns_nxdomain_ttl = 0
dns_max_ttl = 1
# Detect a server that disappears from the network without closing its connections. See also watch_connections.
tcp_keepidle = 5
tcp_keepintvl = 2
tcp_keepcnt = 3
query_wait_timeout = 60
# Never search_path, nor options, which may contain it: a client would use the wrong schema. And search_path is not in
# track_extra_parameters: before 1.25.1 that lets a client run SQL without a password (CVE-2025-12819). 1.26 tracks it by itself.
ignore_startup_parameters = extra_float_digits, statement_timeout
INI
    mv "$ini.new" "$ini"
}

# A client's settings must not leak to the next client. Not DISCARD ALL, which would also release advisory locks, without an error.
reset_query() {
    printf 'RESET ROLE; '
    if version_is_before 1.21; then
        printf 'DEALLOCATE ALL; '  # the next client may have a prepared statement of the same name
    elif ! version_is_before 1.26 && [ -z "$reports_search_path" ]; then
        # These servers do not report search_path. PgBouncer would miss the reset, and not restore the client's startup value:
        # terminate the session instead.
        printf '%s ' "SELECT pg_catalog.pg_terminate_backend(pg_catalog.pg_backend_pid()) WHERE" \
            "pg_catalog.current_setting('search_path') OPERATOR(pg_catalog.<>) pg_catalog.set_config('search_path', NULL, false);"
    fi
    echo 'RESET ALL'
}

# Each client and each session of a server needs a file descriptor, and the usual soft limit is 1,024.
# shellcheck disable=SC3045 # dash, bash and BusyBox have these options
raise_file_limit() {
    clients=$HAOP_CLIENTS wanted=$((4 * HAOP_CLIENTS))
    if [ "$(ulimit -Sn)" -ge "$wanted" ] || ulimit -Sn "$wanted" 2>/dev/null; then return; fi
    files=$(ulimit -Hn)
    ulimit -Sn "$files"
    if [ "$((files * 3 / 4))" -ge "$clients" ]; then return; fi
    clients=$((files * 3 / 4))
    log_line WARNING "accept only $clients clients: the hard limit of open files is $files; raise it to $wanted (ulimit -Hn)"
}

# The settings that `haop up` changes by a reload: a restart would disconnect all clients.
reloadable_settings() {
    cat "$HAOP_SECRETS/password" "$HAOP_SECRETS/size" "$HAOP_SECRETS/databases" "$HAOP_SECRETS"/*.crt 2>/dev/null || true
}

apply_settings() {
    applied=$(reloadable_settings)
    printf '*:*:*:haop_pooler:%s\n' "$(cat "$HAOP_SECRETS/password")" >"$state/passfile"
    write_users
    configure
}

write_users() {
    new=$(mktemp "$state/new.XXXXXX") || return 1
    if printf '"haop_pooler" "%s"\n' "$(cat "$HAOP_SECRETS/password")" | cat - "$state/verifiers" >"$new"; then
        mv "$new" "$state/users"
    else
        rm -f "$new"
        return 1
    fi
}

# An old PgBouncer runs auth_query in the client's database, whose owner could define the function. So it gets a copy of the
# verifiers instead. The query returns once they differ from the copy, or after 5 s.
copy_verifiers() {
    lines="SELECT coalesce(string_agg(format('\"%s\" \"%s\"', replace(rolname, '\"', '\"\"'), passwd), chr(10) ORDER BY rolname), '')
        FROM pg_roles, haop_pooler.credentials(rolname)
        WHERE rolcanlogin AND NOT rolsuper AND rolname <> current_user AND rolname !~ '[[:cntrl:]]' AND passwd <> ''"
    copied=
    while script_is_running; do
        digest=$(printf '%s' "$copied" | sha256sum)
        if ! found=$(query_primary -c "DO \$\$BEGIN FOR i IN 1..100 LOOP
            EXIT WHEN sha256(convert_to(($lines), 'UTF8')) <> '\\x${digest%% *}'; PERFORM pg_sleep(0.05); COMMIT; END LOOP; END\$\$" \
            -c "$lines"); then
            if [ "$(primary_address)" ]; then sleep 1; else sleep 0.1; fi
        elif [ "$found" != "$copied" ]; then
            if printf '%s\n' "$found" >"$state/verifiers" && write_users; then copied=$found; reload; else sleep 1; fi
        fi
    done
}
