# --- Restores. They read the repository, and no server of the cluster.

fetch() {  # the name of a file of WAL, where PostgreSQL wants it: its restore_command
    segment_size
    case $1 in
        *.*) if [ -s "$wal/$1" ]; then exec cp "$wal/$1" "$2"; fi ;;
        *)
            for file in "$wal/$1" "$wal/$1.partial" "$wal/$1" ${HAOP_ABANDONED:+"$repository"/abandoned/*/"$1"*}; do
                if [ "$(stat -c %s "$file" 2>/dev/null)" = "$size" ]; then  # else it has no WAL yet
                    if ! cp "$file" "$2" 2>/dev/null; then continue; fi  # it is whole now, and has lost that part of its name
                    echo "${1#????????}" >"$HAOP_REACHED"
                    exit 0
                fi
            done ;;
    esac
    exit 1
}

newest_segment() { numbered | tail -n 1 | cut -d ' ' -f 2 | cut -c 9-24; }

# Whether the recovery has read all WAL until that segment. PostgreSQL takes a damaged record for the end of the WAL.
has_read() {
    [ "$(printf '%s\n%s\n' "$1" "$(cat "$private/reached" 2>/dev/null)" | sort | tail -n 1)" != "$1" ] ||
        [ "$1" = "$(cat "$private/reached" 2>/dev/null)" ]
}

parents() {  # ID: the backup and all that it needs, the oldest first; its sizes in KiB
    listing | sort -r | awk -v wanted="$1" '$1 == wanted { print $1, $6; wanted = $2 }' | sort
}

# To delete much at once can keep the disk longer than to write it.
shrink_copy() {  # folder
    find "$1" -type f -size +8192k -exec stat -c '%s %n' {} + | while read -r bytes file; do
        while [ "$bytes" -gt 0 ]; do
            bytes=$((bytes > 33554432 ? bytes - 33554432 : 0))
            truncate -s "$bytes" "$file"
            sync "$file"
            sleep 0.1
        done
    done
}

assemble() {  # folder, ID: a data directory as it was when the backup was taken
    needed=$(parents "$2")
    if [ -z "$needed" ]; then refuse "there is no backup $2"; fi
    kib=$(echo "$needed" | awk '{ sum += $2 } END { print sum }')
    room=$(df -Pk "$(dirname "$1")" | awk 'NR == 2 { print $4 }')
    if [ "$kib" -gt "$room" ]; then
        refuse "the restore needs $((kib / 1024)) MiB, and the disk has $((room / 1024)) MiB: free some space"
    fi
    rm -rf "$1"
    set -- "$1"
    for id in $(echo "$needed" | cut -d ' ' -f 1); do set -- "$@" "$backups/$id"; done
    if [ "$#" -eq 2 ]; then
        writing "$1" cp -a "$2" "$1"
    else
        made=$1
        shift
        writing "$made" "${bin}pg_combinebackup" --no-sync --output "$made" "$@"
        set -- "$made"
    fi
    # Programs that copy a repository may leave out empty folders, and modes.
    chmod 0700 "$1"
    for part in commit_ts dynshmem logical/mappings logical/snapshots notify replslot serial snapshots stat stat_tmp \
        subtrans tblspc twophase wal/archive_status; do mkdir -p "$1/pg_$part"; done
}

# Makes the data directory HAOP_PLACE of a backup, and recovers it along a timeline, to the target that settings of
# PostgreSQL describe. The server that does so answers nobody: it has no network, no jobs, and no subscriptions. Then:
#
#   ... --                                  the data directory stays, as that of a stopped primary
#   ... -- standby                          the data directory stays, as that of a stopped standby
#   ... -- table DATABASE SCHEMA TABLE NEW  prints that table, for a schema NEW, and deletes the data directory
#   ... -- audit DATABASE QUERY             checks all indexes, prints the rows, and deletes the data directory
recover() {
    mkdir -p "${HAOP_PLACE%/*}"
    folder=$HAOP_PLACE id=$1 line=recovery_target_timeline=$2
    segment_size
    if [ "$2" != "$(newest_timeline)" ]; then export HAOP_ABANDONED=yes; fi  # a restore has left it
    shift 2
    target=
    while [ "$1" != -- ]; do
        target="$target -c $1"
        shift
    done
    shift
    purpose=${1:-}
    if [ "$purpose" = audit ]; then yield_processors; gentle=yes; fi
    private=$(mktemp -d /tmp/haop.XXXXXX)
    server='' watcher=''
    trap 'exit 143' INT TERM PIPE
    trap discard EXIT
    if type flock >/dev/null 2>&1; then
        exec 5>"${folder%/*}/restore.lock"
        if ! flock -n 5; then
            purpose='' folder=  # nothing of the other one is to be deleted
            refuse 'another restore is running'
        fi
    fi
    if [ -z "${HAOP_UNWATCHED:-}" ]; then
        exec 6<&0
        { cat <&6; kill 0; } >/dev/null 2>&1 5>&- &  # its input ends with the haop that wants the result
        watcher=$!
    fi
    exec 7<"$backups"  # see prune
    if type flock >/dev/null 2>&1; then flock -s 7; fi
    end_leftover
    progress "copy backup $id"
    assemble "$folder" "$id"
    sed '/^primary_/d; /^synchronous_standby_names/d; /^recovery_/d; /^restore_command/d; /^haop[.]/d; /^include/d' \
        "$folder/postgresql.auto.conf" >"$private/conf"
    cat "$private/conf" >"$folder/postgresql.auto.conf"
    rm -f "$folder/standby.signal"
    if [ "$purpose" = standby ]; then touch "$folder/standby.signal"; else touch "$folder/recovery.signal"; fi
    progress 'replay WAL'
    newest=$(newest_segment)
    # shellcheck disable=SC2086 # settings without spaces
    if ! open -c "$line" $target; then
        refuse "the recovery failed: $(sed -n 's/.*FATAL: *//p' "$private/log" | tail -n 1)"
    fi
    # Of a standby, is_open has seen that. It goes on to fetch segments, so that another look may find an older one, or none.
    if [ -z "$target" ] && [ "$purpose" != standby ] && ! has_read "$newest"; then
        refuse "WAL is damaged after segment $(cat "$private/reached"): restore to a time before that"
    fi
    if [ "$purpose" != standby ]; then progress 'the copy accepts connections'; fi
    case $purpose in
        standby) purpose='' ;;
        '') set_password ;;
        *) "$@" ;;
    esac
    kill -INT "$server"
    wait "$server"
    server=
    case $purpose in
        audit) shrink_copy "$folder" ;;
        '')
            rm -f "$folder/backup_label.old" "$folder/tablespace_map.old"
            durable "$folder"
            echo "backup $id$target" | sed 's/ -c /, /g' >"$folder/restored"  # node.sh looks for it
            flush "$folder" ;;
    esac
}

# Restores the newest backup beside the repository, by a server that nobody can reach, and deletes it: else nobody would know
# that it can be restored.
try() {
    segment_size
    id=$(newest_restorable)
    if [ "${1:-}" ] && ! is_time_to_try; then return; fi
    if [ -z "$id" ]; then refuse 'no backup can be restored to the present'; fi
    # Replay adds at most what the WAL has. And the archive must not run out of space.
    read -r needed free <<SPACE
$({ parents "$id" | awk '{ sum += $2 } END { print sum }'; find "$wal" -type f -newer "$backups/$id.info" | wc -l; df -Pk "$repository"; } |
        awk -v size="$size" 'NR < 3 { sum += NR == 1 ? $1 : $1 * size / 1024 } NR == 4 { print int(sum + $2 / 20), $4 }')
SPACE
    status=1 answer=''
    if [ "$needed" -gt "$free" ]; then
        say ERROR "it needs $((needed / 1024)) MiB, and the disk has $((free / 1024)) MiB" 2>/dev/null >"$repository/tried.log"
    elif verify "$id" >"$repository/tried.log" 2>&1; then
        status=0
        answer=$(HAOP_PLACE=$repository/trial/data HAOP_UNWATCHED=yes \
            sh "$0" recover "$id" "$(newest_timeline)" -- audit postgres 'SELECT 1' 2>"$repository/tried.log") || status=$?
        rm -rf "$repository/trial"
    fi
    if [ "$status" -eq 0 ] && [ "${answer%%[!a-z]*}" = whole ]; then
        echo "$id" >"$repository/tried"
        rm -f "$repository/untried"
        say LOG "restored backup $id for a test"
        return
    fi
    why=$(sed -nE 's/.*(ERROR|FATAL|error): *(haop: )?//p' "$repository/tried.log" | tail -n 1)
    printf 'backup %s: %s\n' "$id" "${why:-see $repository/tried.log}" >"$repository/untried"
    say ERROR "the test of $(cat "$repository/untried")"
    return 1
}

is_time_to_try() {  # in the night, when the schedule has just taken a backup
    [ "$id" ] && [ "$HAOP_TRY" != 0 ] && [ "$(find "$repository/output" -mmin -60 2>/dev/null)" ] &&
        [ -z "$(find "$repository/tried" -mmin "-$((HAOP_TRY / 60))" 2>/dev/null)" ] &&
        [ -z "$(find "$repository/untried" -mmin -600 2>/dev/null)" ]
}

end_leftover() {  # the server of a restore that was killed
    left=$(head -n 1 "$folder/postmaster.pid" 2>/dev/null) || return 0
    if [ "$(readlink "/proc/$left/cwd")" = "$folder" ]; then kill -KILL "$left"; fi
}

progress() { echo "haop: $1" >&2; }

discard() {
    status=$?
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
    if [ "$folder" ] && { [ "$purpose" ] || [ "$status" -ne 0 ]; }; then rm -rf "$folder"; fi
}

open() {  # options of the server
    echo 'local all all trust' >"$private/hba"  # only the server's user can enter this folder
    case $purpose in '' | standby) ;; *) set -- "$@" -c fsync=off ;; esac  # what is deleted need not last
    # shellcheck disable=SC2016 # the shell of restore_command expands it
    HAOP_REACHED=$private/reached HAOP_SCRIPT=$0 "${bin}postgres" -D "$folder" -c "config_file=${0%/*}/postgresql.conf" \
        -c "hba_file=$private/hba" -c listen_addresses= -c "unix_socket_directories=$private" -c hot_standby=off \
        -c 'restore_command=sh "$HAOP_SCRIPT" fetch "%f" "%p"' -c recovery_target_action=promote "$@" \
        -c archive_mode=off -c logging_collector=off -c max_worker_processes=0 -c max_logical_replication_workers=0 \
        -c shared_buffers=128MB -c log_min_messages=warning >"$private/log" 2>&1 5>&- 7<&- &
    server=$!
    until is_open; do
        if ! kill -0 "$server" 2>/dev/null; then
            wait "$server" || true
            server=
            return 1
        fi
        sleep 0.1
    done
}

# A standby reads the archive again and again, and answers nobody. It is ready when it has the newest segment.
is_open() {
    if [ "$purpose" != standby ]; then
        "${bin}pg_isready" -q -h "$private"
    else
        has_read "$(newest_segment)" && sleep 1 && has_read "$(newest_segment)"
    fi
}

own() { "${bin}psql" -XAtqw -v ON_ERROR_STOP=1 -v VERBOSITY=terse -h "$private" -U postgres "$@"; }  # session in the copy

as_owner() { own -U "$owner" "$@"; }

# The superuser may have had another password then. haop logs in with it, and gives the other roles theirs.
set_password() {
    own -d postgres >/dev/null <<'SQL'
SET log_min_error_statement = panic; SET log_statement = none; SET log_min_duration_statement = -1;
\set password `cat "$HAOP_PASSWORD_FILE"`
ALTER ROLE postgres PASSWORD :'password';
SQL
}

audit() {
    if "${bin}pg_amcheck" --host "$private" --username postgres --no-password --all --install-missing >&2; then
        echo whole
    else
        echo damaged
    fi
    owner=haop_reader_$$  # not the superuser: see table
    own -d "$1" -v reader="$owner" >&2 <<'SQL'
CREATE ROLE :"reader" LOGIN;
GRANT pg_read_all_data TO :"reader";
SELECT format('GRANT CONNECT ON DATABASE %I TO %I', current_database(), :'reader') \gexec
SQL
    as_owner -d "$1" -c "$2"
}
