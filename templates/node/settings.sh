# --- A standby's settings.

# Removes what an earlier promotion has left: lent WAL and changed settings.
restore_settings() {  # data directory
    rm -rf "$lent"
    if ! grep -qs '^haop[.]before_' "$1/postgresql.auto.conf"; then return; fi
    awk '
        NR == FNR { if (sub(/^haop[.]before_/, "")) before[$1] = $0; next }
        /^haop[.]before_/ || $1 in before { next }
        { print }
        END { for (name in before) if (before[name] !~ /= \047\047$/) print before[name] }
    ' "$1/postgresql.auto.conf" "$1/postgresql.auto.conf" >"$1/postgresql.auto.conf.new"
    mv "$1/postgresql.auto.conf.new" "$1/postgresql.auto.conf"
}

# Points the standby at the primary. Synchronous standbys are not set here: a promotion sets them.
follow() {  # data directory
    restore_settings "$1"
    # The worker that copies logical slots needs a database.
    setting=$(printf '%s dbname=%s' "$(conninfo "$primary_host" "$primary_port" "$HAOP_REPLICATION_USER")" "$primary_database" | sed "s/['\\\\]/&&/g")
    sed '/^primary_conninfo/d; /^primary_slot_name/d; /^synchronous_standby_names/d; /^synchronized_standby_slots/d' \
        "$1/postgresql.auto.conf" >"$1/postgresql.auto.conf.new"
    printf "primary_conninfo = '%s'\nprimary_slot_name = '%s'\n" "$setting" "$slot" >>"$1/postgresql.auto.conf.new"
    mv "$1/postgresql.auto.conf.new" "$1/postgresql.auto.conf"
    if [ "$link_role" = follower ]; then spare_source "$1"; fi
    : >"$1/standby.signal"
}

# Prints the control file. Each start replays from the last restartpoint, where a setting may have been higher than it is
# now. So with another machine, whose settings change unasked, the values of all starts from that point follow.
required_settings() {  # data directory
    control=$("${bin}pg_controldata" -D "$1") || return 0
    printf '%s\n' "$control"
    if [ -z "$link" ]; then return; fi
    seen=$HAOP_CLUSTER/settings_$HAOP_NODE
    if grep -qsxF "$(printf '%s\n' "$control" | grep 'REDO location')" "$seen"; then
        cat "$seen"
        control=$(printf '%s\n' "$control" | cat - "$seen")
    fi
    printf '%s\n' "$control" | grep -e '^max_' -e 'REDO location' | sort -u >"$seen" || true
}

# A standby refuses to start if one of these settings is lower than it was on the primary; its control file has the
# primary's values. Sets raised, the options for the command line, and raised_note, a text for the logged decision.
raise_settings() {  # data directory
    raised='' raised_note=''
    limits=''  # what the server starts with, for watch_settings
    while read -r name minimum configured; do
        if [ -z "$name" ]; then continue; fi
        if [ "$minimum" = enough ]; then limits="$limits $name=$configured"; continue; fi
        limits="$limits $name=$minimum"
        raised="$raised $name=$minimum"
        raised_note="$raised_note; $name = $minimum as on the primary, haop.toml says $configured"
    done <<SETTINGS
$({ required_settings "$1"; cat "$(config_of "$1")" "$HAOP_STACK/postgresql.conf" "$1/postgresql.auto.conf"; } |
    awk -v locks="$default_max_locks" '
    BEGIN {
        asked["max_connections"] = 100; asked["max_worker_processes"] = 8; asked["max_wal_senders"] = 10
        asked["max_prepared_transactions"] = 0; asked["max_locks_per_transaction"] = locks
    }
    /^max_[a-z_]* setting:/ { sub(/xact/, "transaction", $1); if ($3 + 0 > had[$1] + 0) had[$1] = $3; next }
    { gsub(/[=\047]/, " "); if (tolower($1) in asked) asked[tolower($1)] = $2 }
    END { for (name in asked) print name, (had[name] + 0 > asked[name] + 0 ? had[name] : "enough"), asked[name] }')
SETTINGS
}

# Replay pauses for good where the primary has raised a setting above this server's. The control file then has the new
# value, so the server is shut down, and Docker starts it again with that; see raise_settings.
watch_settings() {
    while sleep 2 && [ -f "$PGDATA/standby.signal" ]; do
        higher=$("${bin}pg_controldata" -D "$PGDATA" | awk -v limits="${limits:-}" '
            BEGIN { count = split(limits, words, /[ =]/); for (at = 2; at < count; at += 2) own[words[at]] = words[at + 1] }
            { sub(/xact/, "transaction", $1) }
            $1 in own && $3 + 0 > own[$1] + 0 { printf " %s", $1 }')
        if [ "$higher" ] && [ -f "$PGDATA/standby.signal" ]; then
            log_line WARNING "the server restarts, because its primary has raised$higher"
            kill -INT "$$"
            return
        fi
    done
}
