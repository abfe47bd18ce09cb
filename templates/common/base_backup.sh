# --- A copy of the server HAOP_PRIMARY, in the work folder.

conninfo() {
    printf '%s passfile=%s connect_timeout=10' "$HAOP_PRIMARY" "$(quoted "$private/passfile")"
    HAOP_SECRETS=$private auth_options
}

take_secrets() {
    for name in passfile ca.crt; do  # under Patroni, the passfile names only localhost
        if [ -f "$HAOP_SECRETS/$name" ]; then sed 's/^localhost:/*:/' "$HAOP_SECRETS/$name" >"$private/$name"; own "$private/$name"; fi
    done
}

base_backup() {  # through the slot HAOP_SLOT, if that is set
    take_secrets
    mkdir "$old"
    own "$old"
    progress 'copy the data'
    as_postgres "${bin}pg_basebackup" -D "$old" -X stream ${HAOP_SLOT:+-S "$HAOP_SLOT"} -c fast -w --no-sync --no-manifest \
        -d "$(conninfo)" 2>"$private/why" || fail 'the primary cannot be cloned' "$private/why"
}
