# --- Restores. They read the repository, and neither write to it nor query a server of the cluster.

fetch() {  # WAL file name, destination: PostgreSQL's restore_command
    segment_size
    case $1 in
        *.history)
            if [ -s "$wal/$1" ]; then exec cp "$wal/$1" "$2"; fi
            # PostgreSQL gives the new timeline the first number that has no file, and standbys need one for each number.
            [ "$((0x${1%.*}))" -le "$HAOP_HIGHEST" ] && echo '# of another node' >"$2" ;;
        # The next timeline begins with a copy of that segment, and the archive may have received only the copy. The rest
        # is zeroed: PostgreSQL reads ahead, and takes a page of another timeline for the end of the WAL.
        ????????"$(printf '%s' "$HAOP_FORK" | cut -c 9-24)")
            read_segment "${HAOP_FORK%:*}" "$2" && truncate -s "${HAOP_FORK#*:}" "$2" && truncate -s "$size" "$2" ;;
        *) read_segment "$1" "$2" ;;
    esac
}

# Makes the data directory HAOP_PLACE of a backup, and recovers it along a timeline until the record at an LSN. The
# recovering server is isolated: it has no network, no jobs, and no subscriptions. Then, by its purpose:
#
#   primary NOTE SQL PLACE  the data directory stays, as that of a stopped primary, with that note in its history file.
#                           Prints the output of `list_problems`, `repair_indexes` and `describe_data`
#   separate NOTE SQL PLACE the same; its subscriptions lose their slots, whose changes belong to the original
#                           Both take the argument of `access` as a further one
#   access SQL              prints the roles, rules and settings; the data directory is deleted
#   standby                 the data directory stays, as that of a stopped standby
#   table ...               see table.sh; the data directory is deleted
#   partial OID FILES table ...  the same without other databases, nor these files of that database; see partial.sh
#   audit DATABASE QUERY    checks the data as audit.sh says, and deletes the data directory
#   drill                   the same, with a list of its tables, and without pauses: its caller has a low priority
#
# To standard error it prints the line "damaged ID" if a backup differs from its manifest, and the lines of chain.sh.
recover() {  # ID, timeline, LSN, SEGMENT:OFFSET of its end or "-", the highest number of a timeline, purpose
    folder=$HAOP_PLACE id=$1 line=$2 stop=$3
    export HAOP_FORK="$4" HAOP_HIGHEST="$5"
    shift 5
    kept_database=''
    if [ "$1" = partial ]; then
        kept_database=$2 other_files=$3
        shift 3
    fi
    purpose=$1 checksums=''
    bypass_wrapper
    begin_restore
    exec 7<"$backups"  # see prune
    if type flock >/dev/null 2>&1; then flock -s 7; fi
    require_unpacker
    kill_leftover_server
    if [ "$purpose" = standby ] && is_incremental; then refuse_chain 'is incremental, so its tables may have wrong rows'; fi
    if [ "$kept_database" ]; then choose_unneeded; fi
    assemble
    progress 'replay WAL'
    replay
    if is_incremental; then delete_maps; fi
    if [ "$purpose" = standby ]; then
        mv "$folder/recovery.signal" "$folder/standby.signal"
    else
        progress 'the copy accepts connections'
        find_superuser
        if is_incremental; then compare_with_indexes; fi
        if is_partial; then delete_sparse_files; fi
        "$@"
        if [ "$purpose" = table ]; then return; fi  # `clean_up_restore` ends the server without a checkpoint
        stop_server
    fi
    case $purpose in
        primary | separate | standby) finish "${2:-}" ;;
        *) if [ "$gentle" ]; then shrink_copy; fi ;;
    esac
}

begin_restore() {  # locks the folder, and arranges that it is deleted at the end, unless it stays
    mkdir -p "${folder%/*}"
    private=$(mktemp -d /tmp/haop.XXXXXX)
    server='' watcher='' stays=''
    trap 'exit 143' INT TERM PIPE
    trap clean_up_restore EXIT
    if type flock >/dev/null 2>&1; then
        exec 5>"${folder%/*}/restore.lock"
        if ! flock -n 5; then
            folder=  # do not delete the other restore's files
            refuse 'another restore is running'
        fi
    fi
    if [ -z "${HAOP_UNWATCHED:-}" ]; then
        exec 6<&0
        { cat <&6; kill 0; } >/dev/null 2>&1 5>&- &  # the input closes when the caller exits
        watcher=$!
    fi
}

# Debian starts each client through a wrapper in Perl, which takes longer than most of a restore's statements.
bypass_wrapper() {  # sets bin
    program=$(command -v "${bin}postgres") || return 0
    case $program in /usr/lib/postgresql/*/bin/postgres) bin=${program%postgres} ;; esac
}

space_for() {  # ID: the KiB that its restore needs. Without hard links, the backups of a chain need space in addition to the result
    backup_chain "$1" | awk -v links="$combines_by_links" '{ sum += $2 } END { printf "%.0f", (NR > 1 && links == "" ? 2 : 1) * sum }'
}

# Production may write to this disk. The reserve is that of haop/restore/checks/room.py; disk_space has a container's.
room_beside_reserve() {  # the KiB that are needed: prints those that the disk of the folder has for them
    disk_space "${folder%/*}" | awk -v needed="$1" -v has_reserve="$unmanaged" '{
        reserve = has_reserve != "" ? 0 : $2 < 20971520 ? $2 / 10 : 2097152
        free = $1 - (reserve < needed ? reserve : needed)
        printf "%.0f", (free > 0 ? free : 0)
    }'
}

assemble() {  # a data directory as it was when the backup was taken
    needed=$(backup_chain "$id" | cut -d ' ' -f 1)
    if [ -z "$needed" ]; then refuse "there is no backup $id"; fi
    kib=$(space_for "$id")
    if is_partial; then kib=$((kib - $(unneeded_kib))); fi
    read -r full full_kib _ <<FULL
$(backup_chain "$id")
FULL
    early_sum=$(cat "$folder.parts/$full.sum" 2>/dev/null || true)  # see unpack_early
    rm -rf "$folder" "$folder.parts/$full.sum"
    if [ "$early_sum" ]; then kib=$((kib - full_kib)); else rm -rf "$folder.parts"; fi
    room=$(room_beside_reserve "$kib")
    if [ "$kib" -gt "$room" ]; then
        refuse "the restore needs $((kib / 1024)) MiB, and the disk has $((room / 1024)) MiB beside a reserve: free some space"
    fi
    if [ "$purpose" = audit ]; then  # an audit is never urgent; a small one finishes before it delays commits
        lower_priority
        if [ "$kib" -gt 262144 ]; then gentle=yes; fi
    fi
    set --
    for part in $needed; do
        progress "unpack and verify backup $part"
        extract "$part" "$folder.parts/$part"
        set -- "$@" "$folder.parts/$part"
    done
    if [ "$#" -eq 1 ]; then
        mv "$1" "$folder"
    else
        combine "$@"
    fi
    rm -rf "$folder.parts" "$folder/backup_manifest"
    if is_partial; then make_sparse_files; fi
    # Programs that copy a repository may leave out empty folders, and modes.
    chmod 0700 "$folder"
    for part in commit_ts dynshmem logical/mappings logical/snapshots notify replslot serial snapshots stat stat_tmp \
        subtrans tblspc twophase wal/archive_status; do mkdir -p "$folder/pg_$part"; done
}

extract() {  # ID, destination, in which unpack_early may have left the files
    if archive=$(stored_path "$backups/$1/base.tar") && ! is_intact "$backups/$1"; then
        echo "damaged $1" >&2
        refuse "backup $1 is damaged: its archive or its manifest differs from the checksums"
    fi
    if [ "$archive" ] && [ -d "$2" ] && grep -qxF "$early_sum ${archive##*/}" "$backups/$1/checksums"; then
        if cp "$backups/$1/backup_manifest" "$2/" && matches_manifest "$2"; then return; fi
    fi
    rm -rf "$2"
    mkdir -p "$2"
    if [ "$archive" ]; then
        cp "$backups/$1/backup_manifest" "$2/"
        { unpack "$archive" || : >"$private/unsound"; } 2>"$private/log" | untar "$2" 2>>"$private/log" &
    else
        cp -R "$backups/$1/." "$2" 2>"$private/log" &
    fi
    if wait_throttled && [ ! -e "$private/unsound" ] && matches_manifest "$2"; then return; fi
    if ! head -c 1048576 /dev/zero 2>/dev/null >"$2/room"; then refuse "the disk of $folder is full: free some space"; fi
    echo "damaged $1" >&2
    refuse "backup $1 is damaged: $(error_of "$(sed '/^tar: /d' "$private/log" | grep . || head -n 1 "$private/log")")"
}

matches_manifest() {  # folder
    # shellcheck disable=SC2046 # these paths have only digits
    "${bin}pg_verifybackup" --no-parse-wal --quiet --exit-on-error $(if is_partial; then sed 's/^/-i/' "$private/excluded"; fi) "$1" 2>"$private/log"
}

# With blocks of 10 KiB and a pipe of 64 KiB, tar and zstd spend half of the time on waking each other. BusyBox ignores the
# variable: there it only takes longer.
untar() {  # destination; replaces its shell, so that `wait_throttled` can stop it
    if [ -z "$gentle" ]; then
        export TAR_OPTIONS=--blocking-factor=128
        enlarge_pipe
    fi
    if is_partial; then exec tar -xf - -C "$1" -X "$private/excluded"; fi
    exec tar -xf - -C "$1"
}

# Background work yields CPU and disk to the cluster.
lower_priority() {
    renice -n 19 -p "$$" >/dev/null 2>&1 || true
    ionice -c 3 -p "$$" >/dev/null 2>&1 || true
}

# Waits for the program that was just started to write the copy. If gentle, it runs in short slices: at full speed, each commit
# of the cluster would wait for it, if both are on one disk. The program inherits this script's locks, so it is killed when the script has died.
wait_throttled() {
    worker=$!
    {
        trap '' INT TERM
        while script_is_running; do
            sleep 0.5
            # Flushing during the copy shortens the final flush. That would not report an error again, so the copy ends.
            case $purpose in primary | separate | standby | drill | unpack_early) (flush "${folder%/*}") || break ;; esac
        done
        kill -KILL "$worker"  # it may be stopped
    } >/dev/null 2>&1 5>&- 7<&- &
    heir=$!
    while [ "$gentle" ] && sleep 0.003 && kill -STOP "$worker" 2>/dev/null; do
        flush "${folder%/*}"
        sleep 0.1
        kill -CONT "$worker" || true
    done
    status=0
    wait "$worker" || status=$?
    worker=
    kill -KILL "$heir" 2>/dev/null || true
    wait "$heir" 2>/dev/null || true
    return "$status"
}

# Truncates large files in steps: deleting much at once can block the disk for longer than writing it.
shrink_copy() {
    find "$folder" -type f -size +8192k -exec stat -c '%s %n' {} + | while read -r bytes file; do
        while [ "$bytes" -gt 0 ]; do
            bytes=$((bytes > 33554432 ? bytes - 33554432 : 0))
            truncate -s "$bytes" "$file"
            sync "$file"
            sleep 0.1
        done
    done
}

# The server reads no configuration file: the current settings may not fit the data, and the backup's may name missing
# files. The control file has the settings that recovery needs. fsync is off: `finish` flushes a copy that is kept.
replay() {
    libraries=$(named_libraries)
    sed '/^primary_/d; /^synchronous_standby_names/d; /^recovery_/d; /^restore_command/d; /^haop[._]/d; /^include/d' \
        "$folder/postgresql.auto.conf" >"$private/auto.conf"
    if ! grep -q '^LABEL: .* unmanaged$' "$folder/backup_label"; then
        if [ "$unmanaged" ]; then sed -i '/^synchronized_standby_slots/d' "$private/auto.conf"; fi  # of a former cluster
    elif [ -z "$unmanaged" ] && [ "$purpose" != separate ]; then  # the adoption has moved the container's settings to haop.toml
        : >"$private/auto.conf"
    fi
    rm -f "$folder/standby.signal" "$folder/postgresql.auto.conf"
    touch "$folder/recovery.signal"
    echo 'local all all trust' >"$private/hba"  # only the server's user can enter this folder
    if [ "$purpose" = standby ]; then afterwards=shutdown; else afterwards=promote; fi
    "${bin}pg_controldata" "$folder" | tee "$private/control" | awk -F ': *' '
        /^(max_locks_per_xact|track_commit_timestamp) setting/ { sub(/xact/, "transaction", $1); sub(/ setting/, "", $1); print $1 " = " $2 }
        /^max_prepared_xacts/ { print "max_prepared_transactions = " $2 + 1000 }  # it may have been raised since' >"$private/conf"
    # mmap: systemd removes the other kinds of shared memory when the server's user logs out (RemoveIPC).
    if [ "$(uname)" = Linux ]; then
        printf '%s\n' 'recovery_init_sync_method = syncfs' 'dynamic_shared_memory_type = mmap' >>"$private/conf"
    fi
    if [ "$purpose" != audit ]; then replay_buffers >>"$private/conf"; fi
    # Else the first read of each replayed page would write it to the WAL, for its hint bits.
    if [ "$purpose" = table ]; then echo 'full_page_writes = off' >>"$private/conf"; fi
    if is_partial; then printf '%s\n' 'ignore_invalid_pages = on' 'log_error_verbosity = terse' >>"$private/conf"; fi
    keep_loadable_libraries
    start_server
}

start_server() {  # returns when it accepts connections; for a standby, when it has replayed the WAL and has stopped
    # shellcheck disable=SC2016 # the shell of restore_command expands it
    HAOP_SCRIPT=$0 "${bin}postgres" -D "$folder" -c "config_file=$private/conf" -c "hba_file=$private/hba" -c ident_file=/dev/null \
        -c listen_addresses= -c "unix_socket_directories=$private" -c hot_standby=off -c fsync=off \
        -c 'restore_command=sh "$HAOP_SCRIPT" fetch "%f" "%p"' -c "recovery_target_timeline=$line" \
        -c "recovery_target_lsn=$stop" -c "recovery_target_action=$afterwards" -c "shared_preload_libraries=$libraries" \
        -c max_worker_processes=0 -c max_logical_replication_workers=0 -c autovacuum=off >"$private/log" 2>&1 5>&- 7<&- &
    server=$!
    until "${bin}pg_isready" -q -h "$private"; do
        if ! kill -0 "$server" 2>/dev/null; then
            status=0
            wait "$server" || status=$?
            server=
            if [ "$purpose" = standby ] && [ "$status" -eq 0 ]; then return; fi
            refuse "the recovery failed: $(sed -nE '/the database system is/d; s/.*(FATAL|PANIC): *//p' "$private/log" | tail -n 1)${unloadable:+; these libraries cannot be loaded:$unloadable}"
        fi
        sleep 0.02
        # The replay fills the holes of sparse files, which the check before it has not counted.
        if { [ "$unmanaged" ] || is_partial; } && [ "$(room_beside_reserve 262144)" = 0 ]; then
            refuse "the disk of $folder is full, but for the database's reserve: free some space"
        fi
    done
}

stop_server() {
    kill -INT "$server"
    wait "$server"
    server=
}

# Replay is half as fast if its pages do not fit into the buffers. Prints the settings for an eighth of the available
# memory, or of a limit, up to 1 GB; nothing if that is less than the default, or if the kernel does not overcommit.
# In an LXC guest a container sees the host's memory, so HAOP_MACHINE_MEMORY has what Docker's daemon sees.
replay_buffers() {
    if [ "$(cat /proc/sys/vm/overcommit_memory 2>/dev/null)" = 2 ]; then return; fi
    {
        cat /proc/meminfo /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes 2>/dev/null || true
        echo "${HAOP_MACHINE_MEMORY:-}"
    } | awk '
        $1 == "MemAvailable:" { kib = $2 }
        /^[0-9]+$/ && $1 / 1024 < kib { kib = $1 / 1024 }
        END { if (kib > 1048576) printf "huge_pages = off\nshared_buffers = %dMB\n", (kib > 8388608 ? 1024 : kib / 8192) }'
}

# Prints the libraries that the cluster may have preloaded since the backup, with commas: WAL records, indexes and tables
# can need them. Their background workers do not start. Those that only watch or restrict sessions are left out: they would
# record or refuse this script's statements, such as the one that sets a password.
named_libraries() {
    {
        recorded_libraries "$id"
        awk 'tolower($0) ~ /^[ \t]*shared_preload_libraries[ \t=]/ { sub(/^[ \t]*[A-Za-z_]*[ \t=]*/, ""); sub(/#.*/, ""); print }' \
            "$folder"/*.conf "${0%/*}/postgresql.conf" 2>/dev/null || true
    } | tr -d "'\" \t\r" | tr , '\n' | awk '
        { sub(/^[$]libdir\//, ""); sub(/[.]so$/, "") }
        /^(auto_explain|credcheck|passwordcheck|pg_stat_(kcache|monitor|statements)|pgaudit|safeupdate)$/ { next }
        NF && !seen[$0]++ { printf "%s%s", count++ ? "," : "", $0 }'
}

# The image may have lost a library that these data do not need.
keep_loadable_libraries() {  # changes libraries, and sets unloadable
    unloadable=
    if [ -z "$libraries" ] || can_preload "$libraries"; then return; fi
    named=$libraries libraries=''
    for library in $(printf '%s' "$named" | tr , ' '); do
        more=${libraries:+$libraries,}$library
        if can_preload "$more"; then libraries=$more; else unloadable="$unloadable $library"; fi
    done
}

can_preload() {  # libraries; PostgreSQL loads them to compute this setting
    "${bin}postgres" -C shared_memory_size -D "$folder" -c "config_file=$private/conf" -c "shared_preload_libraries=$1" >/dev/null 2>&1
}

finish() {  # the note for the history file
    rm -f "$folder/backup_label.old" "$folder/tablespace_map.old"
    if [ "$purpose" = separate ]; then sed -i '/^archive_/d' "$private/auto.conf"; fi
    cat "$private/auto.conf" >"$folder/postgresql.auto.conf"
    if [ "$purpose" = separate ] && [ -f "$folder/haop-image.conf" ]; then sed -i '/^archive_/d' "$folder/haop-image.conf"; fi
    if [ "$1" ]; then
        for other in $(seq 2 "$HAOP_HIGHEST"); do
            name=$(printf '%08X.history' "$other")
            if [ ! -f "$folder/pg_wal/$name" ]; then (fetch "$name" "$folder/pg_wal/$name"); fi
        done
        note_restore "$folder" "$(now)" "$1"
    fi
    if [ "$checksums" = off ]; then "${bin}pg_checksums" --enable --no-sync --pgdata "$folder" >/dev/null; fi  # see separate
    # Flushing the file system does not report write errors, but makes initdb's fsyncs quick.
    flush "$folder"
    "${bin}initdb" --sync-only --pgdata "$folder" >/dev/null
    echo "backup $id" >"$folder/restored"  # node.sh reads this marker
    flush "$folder"
    stays=yes
}

kill_leftover_server() {  # the server of a restore that was killed
    left=$(head -n 1 "$folder/postmaster.pid" 2>/dev/null) || return 0
    if [ "$(readlink "/proc/$left/cwd")" = "$folder" ]; then kill -KILL "$left"; fi
}

progress() { echo "haop: $1" >&2; }

clean_up_restore() {
    trap '' INT TERM PIPE
    # shellcheck disable=SC2086 # none, or one
    kill "$ticker" $watcher 2>/dev/null || true
    if [ "$worker" ]; then
        # shellcheck disable=SC2086 # none, or one
        kill -KILL "$worker" $heir 2>/dev/null || true
        wait "$worker" 2>/dev/null || true
    fi
    if [ "$server" ]; then
        kill -QUIT "$server" 2>/dev/null || true
        wait "$server" || true
    fi
    rm -rf "$private"
    if [ "$folder" ] && [ -z "$stays" ]; then rm -rf "$folder" "$folder.parts"; fi
}

psql_in_copy() { "${bin}psql" -XAtqw -v ON_ERROR_STOP=1 -v VERBOSITY=terse -h "$private" -U "$superuser" "$@"; }  # session in the copy

find_superuser() {  # sets superuser. In the data of a protected container, postgres may be missing, or an ordinary role
    for superuser in haop_admin postgres; do
        if [ "$(psql_in_copy -d haop_maintenance -c 'SHOW is_superuser' </dev/null 2>/dev/null)" = on ]; then return; fi
    done
}

# A backup of an earlier release lacks haop's database; any other may lack the database postgres.
maintain_copy() {
    if psql_in_copy -d haop_maintenance -c '' </dev/null 2>/dev/null; then set -- haop_maintenance "$@"; else set -- postgres "$@"; fi
    psql_in_copy -d "$@"
}

as_owner() { psql_in_copy -U "$owner" "$@"; }

primary() {
    list_problems
    repair_indexes "$2" "$3"
    describe_data
    if [ "${4:-}" ]; then access "$4" || true; fi  # The caller reports a missing line.
    if [ "$unmanaged" ]; then  # the roles stay as they were; see older_data_sql for the subscriptions
        maintain_copy -c 'UPDATE pg_subscription SET subenabled = false'
        return
    fi
    cat "$HAOP_PASSWORD_FILE" >"$private/password"
    maintain_copy -c 'SET log_statement = none; SET log_error_verbosity = terse; SET default_transaction_read_only = off' \
        -c "$(older_data_sql "${HAOP_ADMIN:-postgres}" "$private/password")" >/dev/null
    superuser=${HAOP_ADMIN:-postgres}  # the other one may no longer log in
}

access() {  # the SQL of haop/backup/sql/access.sql, which reads the configuration files too
    cat "$private/auto.conf" >"$folder/postgresql.auto.conf"
    maintain_copy -c "$1"
}

separate() {
    primary "$@"
    if [ "$(maintain_copy -c "SELECT to_regrole('haop_roles')")" ]; then  # of a protected container; a node has its own
        sed -Ei '/^(wal_keep_size|summarize_wal|port|listen_addresses|(hba|ident)_file) |^(ssl|log|unix_socket)/d' "$private/auto.conf"
        checksums=$(maintain_copy -c 'SHOW data_checksums')
    fi
    maintain_copy -c 'SET default_transaction_read_only = off' \
        -c "WITH changed AS (UPDATE pg_subscription SET subslotname = NULL RETURNING subname)
            SELECT 'disabled x' || encode(textsend(subname::text), 'hex') FROM changed"
}

# Names are printed as an x and their bytes in hexadecimal: a name can contain any character.
#
#   unopened NAME           a database that cannot be opened: it was being dropped, or its files are missing
#   sequences NAME          a database with sequences, which may issue numbers again
#   prepared NAME DATABASE  a prepared transaction that is still open
list_problems() {
    maintain_copy -F ' ' <<'SQL' >"$private/databases"
SELECT 'x' || encode(textsend(datname::text), 'hex'), regexp_replace(encode(textsend(datname::text), 'hex'), '..', '%\&', 'g')
    FROM pg_database WHERE datallowconn OR datconnlimit = -2
SQL
    : >"$private/opened"
    while read -r name address; do
        if ! count=$(psql_in_copy -d "postgresql:///$address" -c "SELECT count(*) FROM pg_class WHERE relkind = 'S'" </dev/null 2>/dev/null); then
            echo "unopened $name"
            continue
        fi
        echo "$name $address" >>"$private/opened"
        if [ "$count" != 0 ]; then echo "sequences $name"; fi
    done <"$private/databases"
    maintain_copy -F ' ' -c "SELECT 'prepared', 'x' || encode(textsend(gid), 'hex'), 'x' || encode(textsend(database::text), 'hex') FROM pg_prepared_xacts"
}

# For a restore without haop.toml, with names as above. The database postgres comes first only if it is much the largest.
#
#   database NAME OWNER     the largest first
#   setting NAME VALUE      a setting that the backup knows, unless it has the default
#   disk USED FREE SIZE     in KiB, as plain numbers: the copy, and its disk
describe_data() {
    echo "disk $(du -sk "$folder" | cut -f 1) $(disk_space "$folder")"
    known=$(sed -nE 's/_xact/_transaction/; s/^(max_(connections|worker|prepared|locks)[a-z_]*) setting: */\1=/p' "$private/control")
    maintain_copy -F ' ' -v known="$known
shared_preload_libraries=$libraries" <<'SQL' || true  # a damaged database has its own line
SELECT 'setting', 'x' || encode(textsend(name), 'hex'), 'x' || encode(textsend(split_part(line, '=', 2)), 'hex')
    FROM string_to_table(:'known', chr(10)) AS line JOIN pg_settings ON name = split_part(line, '=', 1)
    WHERE split_part(line, '=', 2) <> boot_val;
SELECT 'database', 'x' || encode(textsend(datname::text), 'hex'), 'x' || encode(textsend(pg_get_userbyid(datdba)::text), 'hex')
    FROM pg_database WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2 AND datname <> 'haop_maintenance'
    ORDER BY pg_database_size(oid) / CASE datname WHEN 'postgres' THEN 1.2 ELSE 1 END DESC;
SQL
}
