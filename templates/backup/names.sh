# --- The names of databases, schemas, tables and their parts. WAL has only their numbers; see haop/backup/changes/names.py.
# The lists also have shared_preload_libraries, which a recovery needs.
#
#   names/TIME.gz   a whole list, and the differences of later lists of that day and timeline
#   names/list      the last list
#   names/state     its file, timeline and LSN, the LSN of its last check, and when the next check is due

lists=$repository/names
longest_pause=600  # seconds

names() {  # record; or print, and a time as in a backup's ID
    recorded=yes
    record_names || recorded=
    if [ "$1" = record ] || [ ! -d "$lists" ]; then return; fi
    if [ "$recorded" ]; then echo recorded; fi
    names_since "$2"
    awk 'NF == 5 { print "checked", $2, $3, $4 }' "$lists/state" 2>/dev/null || true
}

names_since() {  # a time: prints the lists that later WAL needs
    find "$lists" -name '*Z.gz' 2>/dev/null | sort | grep -vxF -e "$(names_before "$1")" | while read -r file; do
        if gzip -t "$file" 2>/dev/null; then gzip -dc "$file"; fi
    done
}

recorded_libraries() { names_since "$1" | sed -n 's/^+ libraries 0 0 //p'; }  # a time

names_before() {  # a time: prints the files that no later WAL needs
    find "$lists" -name '*Z.gz' 2>/dev/null | sort -r | awk -F / -v time="$1" '$NF < time && ++count > 2'
}

forget_names() {  # of this timeline and later ones, whose numbers this cluster will use again
    for file in "$lists"/*Z.gz; do
        if gzip -dc "$file" 2>/dev/null | awk -v first="$1" '$1 == "list" && $2 >= first { found = 1 } END { exit !found }'; then rm "$file"; fi
    done
}

# A subshell, because arithmetic on a damaged state ends the shell; the names are then recorded.
names_can_wait() (  # the primary's timeline and flushed LSN; for how many seconds
    exec 2>/dev/null
    read -r _ of _ checked due <"$lists/state" || exit 1
    # Without writes no database is asked. The LSN of a check can be ahead of the flushed one.
    if [ "$of" = "$1" ] && [ "$(position "$2")" -le "$(position "$checked")" ]; then exit 0; fi
    left=$((due - $(date +%s)))
    [ "$left" -gt "${3:-0}" ] && [ "$left" -le "$longest_pause" ]  # with more, the clock was set back
)

# A failure costs only names, so no caller fails with it.
# shellcheck disable=SC2030 # store_names runs in this subshell
record_names() (
    exec 2>/dev/null
    [ -f "$repository/system_identifier" ] && [ ! -f "$conflict" ] && mkdir -p "$lists" || exit 1
    if [ "$unmanaged" ]; then is_examined_server || exit 1; fi
    exec 6<"$lists"
    if type flock >/dev/null; then flock 6; fi
    trap 'rm -f "$lists/.answer" "$lists/.list" "$lists/.file"' EXIT
    read_clock
    begun=$centiseconds
    ask_names 6<&- >"$lists/.answer" && sed '/^at /d' "$lists/.answer" | sort >"$lists/.list" || exit 1
    # The answers must be of one timeline of this repository's cluster.
    read -r timeline first last <<POSITIONS
$(awk -v cluster="$(cat "$repository/system_identifier")" '
    $1 == "at" { if (!first) { timeline = $3; first = $4 }; last = $4; if ($2 "" != cluster "" || $3 != timeline) other = 1 }
    END { if (!other) print timeline, first, last }' "$lists/.answer")
POSITIONS
    [ "$last" ] && store_names || exit 1
    read_clock
    pause=$(((centiseconds - begun) * 2))  # 200 times as long as this took: large catalogues are read less often
    echo "$file $timeline $listed $first $(($(date +%s) + (pause < longest_pause ? pause : longest_pause)))" | write_file "$lists/state"
)

# shellcheck disable=SC2031 # it runs in the subshell of record_names
store_names() {  # sets file and listed, for the state
    read -r file of listed checked _ <"$lists/state" || file='' of=''
    kind=changes before=$lists/list today=$(timestamp_ago 0)
    if [ "$of" != "$timeline" ] || [ "${file%T*}" != "${today%T*}" ] || [ ! -f "$before" ] || ! gzip -t "$lists/$file"; then
        kind=whole before=/dev/null file=$today.gz
    elif cmp -s "$before" "$lists/.list"; then
        return 0
    fi
    rm -f "$lists/state"  # after an interruption the next list is a whole one
    if [ -f "$lists/$file" ]; then cp "$lists/$file" "$lists/.file" || return 1; else rm -f "$lists/.file"; fi
    {
        if [ "$of" ]; then echo "checked $of $listed $checked"; fi
        echo "list $timeline $last $kind"
        awk 'FILENAME == ARGV[1] { old[$0] = $1 " " $2 " " $3; next }
            $0 in old { delete old[$0]; next }
            { print "+", $0 }
            END { for (line in old) print "-", old[line] }' "$before" "$lists/.list"
    } >"$lists/.answer" && gzip <"$lists/.answer" >>"$lists/.file" || return 1
    listed=$last
    sync "$lists/.file" "$lists/.list" && mv "$lists/.file" "$lists/$file" && mv "$lists/.list" "$lists/list"
}

ask_names() {
    PGOPTIONS="$PGOPTIONS -c statement_timeout=10s -c lock_timeout=1s -c jit=off"
    psql_runner='timeout 15'  # a frozen backend ignores its timeouts, and must not hold up a backup
    server=$(conninfo read-write "$HAOP_MONITOR_USER")
    databases=$(maintenance_psql "$server" -F ' ' -v ON_ERROR_STOP=1 -c "$position_sql" -c "$databases_sql" \
        -c "$libraries_sql" -c "$position_sql") || return 1
    printf '%s\n' "$databases" | cut -d ' ' -f 1-8 || return 1  # with a full disk, tend comes here every ten seconds
    printf '%s\n' "$databases" | awk '$8 == "open" { print $9 }' | while read -r octal; do
        name=$(printf '%b.' "$octal")
        if answer=$(PGDATABASE=${name%.} $psql_runner "$(find_psql)" -XAtqw -F ' ' -v ON_ERROR_STOP=1 -d "$server" \
            -c "$relations_sql" -c "$position_sql" </dev/null); then printf '%s\n' "$answer" || exit 1; fi
    done
}

position_sql="SELECT 'at', system_identifier, ('x' || left(pg_walfile_name(lsn), 8))::bit(32)::int, lsn
    FROM pg_control_system(), pg_current_wal_insert_lsn() AS lsn"

libraries_sql="SELECT 'libraries', 0, 0, replace(setting, ' ', '') FROM pg_settings WHERE name = 'shared_preload_libraries' AND setting <> ''"

# A session in a template would delay CREATE DATABASE. A login trigger would run the application's code as the monitoring
# role, which may not turn it off. The last two connections of a CONNECTION LIMIT are left to the application.
databases_sql="SELECT 'database', 0, oid, pg_relation_filenode(tableoid), ctid, xmin, encode(bytes, 'hex'),
    CASE WHEN datistemplate OR NOT datallowconn OR ${login_triggers:+dathasloginevt OR}
            (datconnlimit <> -1 AND datconnlimit <= pg_stat_get_db_numbackends(oid) + 2) THEN 'unused'
        WHEN has_database_privilege(oid, 'CONNECT') THEN 'open' ELSE 'closed' END,
    (SELECT string_agg(concat('\\0', byte / 64, byte / 8 % 8, byte % 8), '' ORDER BY at)
        FROM generate_series(0, length(bytes) - 1) AS at, get_byte(bytes, at) AS byte)
    FROM pg_database, convert_to(datname, getdatabaseencoding()) AS bytes"

# One statement, so that all rows are of one snapshot. It locks no table of the application. The size is a power of two,
# which seldom changes. The parts of a table are those that can be dropped alone; their lines have the form of a relation's.
relations_sql="WITH here AS (
        SELECT oid AS database, CASE encoding WHEN 0 THEN 'SQL_ASCII' ELSE 'UTF8' END::name AS encoding
        FROM pg_database WHERE datname = current_database()
    )
    SELECT concat_ws(' ', 'schema', database, oid, pg_relation_filenode(tableoid), ctid, xmin, encode(convert_to(nspname, encoding), 'hex'))
        FROM here, pg_namespace WHERE nspname !~ '^pg_'
    UNION ALL
    SELECT concat_ws(' ', 'relation', database, oid, pg_relation_filenode(c.tableoid), c.ctid, c.xmin,
            encode(convert_to(relname, encoding), 'hex'), relkind, relnamespace,
            coalesce(nullif(relfilenode, 0), pg_relation_filenode(oid), 0), coalesce(inhparent, 0),
            CASE WHEN relkind = 'r' AND size BETWEEN 1 AND 1024 THEN greatest(16, 2 ^ ceil(log(2, size::numeric)))::int ELSE 0 END)
        FROM here, pg_class AS c LEFT JOIN pg_inherits ON inhrelid = oid AND inhseqno = 1,
            LATERAL (SELECT CASE WHEN reltuples < 0 THEN pg_stat_get_live_tuples(oid) ELSE reltuples END AS size) AS estimate
        WHERE relpersistence <> 't' AND (oid >= 16384 OR coalesce(nullif(relfilenode, 0), pg_relation_filenode(oid)) <> oid)
    UNION ALL
    SELECT concat_ws(' ', 'attributes', database, oid, pg_relation_filenode('pg_attribute'),
            (SELECT string_agg(concat_ws(' ', a.ctid, a.xmin,
                    CASE WHEN attisdropped THEN '-' ELSE encode(convert_to(attname, encoding), 'hex') END), ' ' ORDER BY attnum)
                FROM pg_attribute AS a WHERE attrelid = oid AND attnum > 0))
        FROM here, pg_class WHERE oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence <> 't'
    UNION ALL
    SELECT concat_ws(' ', kind, database, part.oid, pg_relation_filenode(catalogue), place, writer,
            encode(convert_to(name, encoding), 'hex'), 'part', 0, 0, owner)
        FROM here, pg_class AS c JOIN (
            SELECT 'constraint', oid, tableoid, ctid, xmin, conname, conrelid FROM pg_constraint
                WHERE conislocal AND conparentid = 0 AND contype NOT IN ('n', 't')
            UNION ALL
            SELECT 'trigger', oid, tableoid, ctid, xmin, tgname, tgrelid FROM pg_trigger WHERE NOT tgisinternal AND tgparentid = 0
            UNION ALL
            SELECT 'index', oid, i.tableoid, i.ctid, i.xmin, relname, indrelid FROM pg_index AS i JOIN pg_class ON oid = indexrelid
                WHERE NOT relispartition AND NOT EXISTS (SELECT FROM pg_constraint WHERE conindid = indexrelid AND contype <> 'f')
        ) AS part (kind, oid, catalogue, place, writer, name, owner) ON owner = c.oid
        WHERE c.oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence <> 't'"
