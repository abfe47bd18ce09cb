# --- Making a former primary a standby, with pg_rewind.

rewind() {  # an additional option of pg_rewind; the marker stays until its files are flushed
    "${bin}pg_rewind" "$1" ${on_linux:+--no-sync} -D "$PGDATA" --config-file="$(config_of "$PGDATA")" \
        --source-server="$(conninfo "$primary_host" "$primary_port" "$HAOP_REWIND_USER") dbname=$primary_database"
}

# Tests pg_rewind before it changes anything. If the primary does not answer, the next start tries again. If the primary
# answers and pg_rewind still fails, only a clone helps.
try_rewind() {
    tries=0
    until run_captured rewind --dry-run; do
        explain_failure pg_rewind
        tries=$((tries + 1))
        query_primary "$HAOP_REWIND_USER" 'SELECT' || refuse "$primary stopped answering: $why"
        if [ "$tries" -ge 3 ]; then mark_stranded "$why"; fi
        sleep 1
    done
}

# Whether the primary's timeline begins exactly where this node has shut down, as after a switchover. pg_rewind would
# find the same and change nothing, but only after a checkpoint of the primary, which may take minutes.
shut_down_at_fork() {
    if [ "$mine" -ge "$primary_timeline" ] || [ "$(control_value "$PGDATA" 'Database cluster state')" != 'shut down' ]; then return 1; fi
    read_history
    fork=$(fork_of "$mine")
    if [ -z "$fork" ] || ! has_same_history "$mine" "$mine"; then return 1; fi
    last=$(control_value "$PGDATA" 'Latest checkpoint location')
    if [ "$(position "$last")" -ge "$(position "$fork")" ]; then return 1; fi
    size=$(control_value "$PGDATA" 'Bytes per WAL segment')
    beyond=$(lsn_of "$(($(position "$fork") + 8))")  # the answer if the end is later, or unknown
    [ "$(position "$(end_of_wal "$mine" "$last" "$beyond")")" -eq "$(position "$fork")" ]
}

# Sets diverged, empty if pg_rewind has nothing to do. The primary writes a checkpoint first, because pg_rewind up to
# version 15 reads its control file.
prepare_rewind() {
    query_primary "$HAOP_REWIND_USER" CHECKPOINT || refuse "$primary stopped answering"
    save_diverged_wal "$mine"
    if [ "$damaged" ]; then
        mark_stranded "its WAL is damaged at $damaged, so pg_rewind cannot find all changed blocks"
    fi
    if [ "$mine" -eq "$primary_timeline" ] && ! has_same_history "$mine" "$mine"; then  # pg_rewind compares only the numbers
        mark_stranded "its timeline $mine has another history"
    fi
    write_marker rejoin
    lift_seal
    recover
    reseal  # the rewind then copies the primary's settings
    try_rewind
    case $result in
        *'no rewind required'*) if [ "$kept" ]; then rm -rf "$kept"; fi ;;
        *) diverged="diverged at $(printf '%s\n' "$result" | sed -n 's/^.*servers diverged at WAL location \([0-9A-F/]*\).*/\1/p')" ;;
    esac
}

prepare_to_follow() {  # sets diverged if a rewind is needed
    if shut_down_at_fork; then return; fi
    primary_serves_all=  # the rest may take minutes, in which a receiver may leave
    if crashed_at_fork; then
        replay_to_fork
        if is_replayed_to_fork; then
            erase_record_at_fork
            rm -rf "$PGDATA"/pg_replslot/*  # as pg_rewind does: through its old slot, a diverged standby would stream from here
            return
        fi
    fi
    prepare_rewind
}

# A rewound node replays from the redo position of the last checkpoint before the fork. A busy primary has removed that
# WAL long ago, and pg_rewind deletes what the primary lacks. So the segments get a hard link for the time of the
# rewind. Those that the primary still has are copied: pg_rewind truncates them in place, and the primary may remove one
# before it is fetched.
save_common_wal() {
    on_primary=$(query_primary "$HAOP_REWIND_USER" "SELECT pg_catalog.pg_ls_dir('pg_wal', true, false)") ||
        refuse "$primary stopped answering"
    size=$(control_value "$PGDATA" 'Bytes per WAL segment')
    mkdir -p "$side" || refuse "cannot create $side; nothing was changed"
    for name in $(segments_between "$PGDATA/pg_wal" 0/0 "${diverged##* }"); do
        case $on_primary in *"$name"*) ;; *) if ln "$PGDATA/pg_wal/$name" "$side/" 2>/dev/null; then continue; fi ;; esac
        if ! why=$(cp "$PGDATA/pg_wal/$name" "$side/" 2>&1); then
            rm -rf "$side"
            refuse "cannot save the WAL that is needed after the rewind, so nothing was changed: $why"
        fi
    done
}

restore_common_wal() {
    redo=$(sed -n 's|^START WAL LOCATION: \([0-9A-F/]*\).*|\1|p' "$PGDATA/backup_label")
    for name in $(segments_between "$side" "$redo" "${diverged##* }"); do
        if [ ! -s "$PGDATA/pg_wal/$name" ]; then mv "$side/$name" "$PGDATA/pg_wal/"; fi
    done
    rm -rf "$side"
}

do_rewind() {
    save_common_wal
    write_marker rewinding
    if result=$(rewind --progress 2>&1); then restore_common_wal; return; fi
    rm -rf "$side"
    explain_failure pg_rewind
    case $result in
        *'need to copy'*) refuse "$why and left $PGDATA unusable; a fresh clone is needed: haop rebuild $HAOP_NODE" ;;
    esac
    write_marker rejoin
    refuse "cannot follow $primary on timeline $primary_timeline: $why; nothing was changed; try again: haop rejoin $HAOP_NODE"
}

flush_rewound() {
    if [ -z "$on_linux" ]; then flush "$PGDATA"; return; fi
    # After a clean shutdown only these files have changed. A flush of the whole disk would wait for the busy primary's.
    if [ -z "$diverged" ] && [ "$(control_value "$PGDATA" 'Database cluster state')" = 'shut down' ]; then
        why=$(sync "$PGDATA/postgresql.auto.conf" "$PGDATA/standby.signal" "$PGDATA/" 2>&1) ||
            refuse "cannot flush the settings of a standby: $why"
        return
    fi
    for part in "$PGDATA" "$PGDATA/pg_wal" "$PGDATA"/pg_tblspc/*; do  # each may be on another disk
        if [ -d "$part" ] && ! why=$(sync -f "$part/" 2>&1); then refuse "cannot flush the rewound data: $why"; fi
    done
}

# Makes this node a standby with pg_rewind, which changes files in place: an interrupted rewind leaves unusable data,
# and the marker "rewinding" says so. All steps before can be repeated.
become_standby() {
    check_tablespaces_of_primary
    if [ -z "$in_container" ]; then refuse_external_tablespaces "$HAOP_NODE" "$spaces_here"; fi
    diverged=
    ensure_slot keep  # before the checkpoint for a rewind, which removes WAL that no slot retains
    prepare_to_follow
    pending=
    if [ "$in_container" ]; then trap 'pending=yes' INT TERM; fi  # a stop during the rewind would leave unusable data
    if [ "$diverged" ]; then do_rewind; fi
    remove_superseded_segments
    follow "$PGDATA"
    flush_rewound
    rm -f "$fence"
    if [ "$in_container" ]; then trap stop_child INT TERM; fi
    if [ "$pending" ]; then exit 143; fi
    raise_settings "$PGDATA"
    if [ "$diverged" ]; then
        log_decision rewind "$diverged; follows $primary on timeline $primary_timeline$raised_note"
    else
        log_decision follow "$primary on timeline $primary_timeline; nothing to rewind$raised_note"
    fi
}
