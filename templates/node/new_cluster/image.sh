# --- The image's init scripts and settings.

run_scripts() {  # files
    if ! command -v bash >/dev/null; then refuse "the init scripts in $scripts need bash, which the image does not have"; fi
    cp "$side/pg_hba.conf" "$work/initdb.hba"
    # For a script that starts the server itself. These rules admit only the socket and the container's loopback.
    # With Patroni that loopback is the host's, so it keeps its password.
    sed "${patroni:+/^local/}s/scram-sha-256\$/trust/" "$work/initdb.hba" | tee "$work/trust.hba" >"$side/pg_hba.conf"
    while [ "$#" -gt 0 ]; do  # again after a sourced script has ended the shell with `exit 0`
        if ! PGDATA=$side HAOP_CURRENT=$work/script HAOP_SERVER_OPTIONS=$server_options bash "$HAOP_STACK/init_scripts.sh" "$@"; then
            refuse "the init script $(cat "$work/script") failed; correct it, then start again"
        fi
        while [ "$1" != "$(cat "$work/script")" ]; do shift; done
        shift
    done
    if ! cmp -s "$work/trust.hba" "$side/pg_hba.conf"; then
        log_line WARNING "an init script has changed pg_hba.conf; the nodes use only stack/pg_hba.conf"
    fi
    stop_server
    cp "$work/initdb.hba" "$side/pg_hba.conf"
    start_server  # with what the scripts have set: a wrong setting fails here, while the cluster can still be discarded
}

# Prints the settings that the image or its scripts have made, each after its status: "used"; "overridden" by haop's
# postgresql.conf; or "own", which haop sets for each node. Left out are the lines that initdb has added to the image's
# sample file, so that a cluster has the same defaults on every runtime.
image_settings() {
    superuser_psql -F ' ' -v side="$side" -v data="$PGDATA" -v work="$work" -v stack="$HAOP_STACK" \
        -v own="{$own_parameters}" <<'SQL'
WITH lines AS (
    SELECT string_to_array(pg_read_file(:'side' || '/postgresql.conf'), E'\n') AS final,
        string_to_array(pg_read_file(:'work' || '/initdb.conf'), E'\n') AS initial,
        string_to_array(pg_read_file(setting || '/postgresql.conf.sample'), E'\n') AS sample
    FROM pg_config WHERE name = 'SHAREDIR'
), latest AS (
    SELECT DISTINCT ON (1, 2) lower(name) AS name, sourcefile = :'stack' || '/postgresql.conf' AS of_haop, setting,
        sourcefile = :'side' || '/postgresql.conf' AND final[sourceline] = initial[sourceline]
            AND final[sourceline] <> ALL (sample) AS of_initdb
    FROM pg_file_settings, lines WHERE sourcefile NOT IN (:'side' || '/postgresql.auto.conf', :'work' || '/postgresql.conf')
    ORDER BY 1, 2, seqno DESC
)
SELECT CASE WHEN name = ANY (:'own') AND (name, image.setting) <> ('wal_level', 'logical') THEN 'own'
        WHEN stack.setting <> image.setting THEN 'overridden' ELSE 'used' END,
    name, '=', '''' || replace(replace(replace(replace(image.setting, :'side', :'data'), '\', '\\'), E'\n', '\n'), '''', '''''') || ''''
FROM latest AS image LEFT JOIN (SELECT name, setting FROM latest WHERE of_haop) AS stack USING (name)
WHERE NOT of_haop AND of_initdb IS NOT TRUE AND name <> 'listen_addresses'
    AND (name <> ALL (:'own') OR stack.setting IS DISTINCT FROM image.setting)
ORDER BY name;
SQL
}

# node.sh starts the server with haop-image.conf if it exists. It is in the data directory, so clones and backups have it.
keep_image_settings() {
    image_settings >"$work/settings" || refuse "cannot read the settings of the image and its init scripts"
    while read -r use name _; do
        case $use in
            own) log_line WARNING "$name of the image or an init script is not used: haop sets it" ;;
            overridden) log_line WARNING "$name of the image or an init script is not used: set it under [postgres.parameters]" ;;
        esac
    done <"$work/settings"
    if ! grep -qv '^own ' "$work/settings"; then return; fi
    {
        echo "# From the image and its init scripts, when the cluster was created. The last line overrides them."
        sed '/^own /d; s/^[a-z]* //' "$work/settings"
        echo "include '$HAOP_STACK/postgresql.conf'"
    } >"$side/haop-image.conf"
}
