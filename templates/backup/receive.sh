# --- The service: it receives WAL, compresses it, and starts scheduled work.

reconnect=$HAOP_SECRETS/reconnect  # this file ends pg_receivewal, which is then started again

receive() {
    trap 'exit 0' INT TERM
    trap stop_all EXIT
    # README.txt names the version of the backups, which need not be that of this script.
    if [ "$(cat "$repository/version" 2>/dev/null)" = "$major" ]; then init_repository rewrite_readme; else init_repository; fi
    rewrite_former_readmes 2>/dev/null || true
    rm -rf "$repository/trial" "$conflict" 2>/dev/null || true
    repeat_tend &
    while sleep 30 && script_is_running; do
        if is_recent "$repository/scheduled" 60; then sh "$0" try due 2>/dev/null || true; fi
    done &
    if [ "$any_receiver_confirms" ]; then
        while sleep 3 && script_is_running; do advance_slot || true; done &
    fi
    if [ "$unmanaged" ]; then hold_wal & fi
    problem='' failures=0 locked='' server_run='' connected_at=0 ended_with=0 cuts=0
    while :; do
        begun=$(date +%s)
        init_repository
        if prepare 2>"$HAOP_SECRETS/errors"; then
            log_line LOG "receive WAL of timeline $timeline"
            problem=
            stream
        elif [ "$(head -n 1 "$HAOP_SECRETS/errors")" != "$problem" ]; then  # log each error only once
            problem=$(head -n 1 "$HAOP_SECRETS/errors")
            log_line WARNING "no WAL arrives: ${problem:-unknown reason}"
        fi
        # Reconnect quickly after a failover; back off after repeated failures.
        if [ "$(($(date +%s) - begun))" -gt 10 ]; then failures=0; else failures=$((failures + 1)); fi
        if [ "$failures" -gt 60 ]; then sleep 5 4<&- & else sleep 0.5 4<&- & fi
        wait "$!"
        if [ "$unmanaged" ]; then await_server; fi
    done
}

stop_all() {  # stops the whole process group
    status=$?
    trap '' INT TERM EXIT
    if [ "$status" -ne 0 ]; then cat "$HAOP_SECRETS/errors" 2>/dev/null || true; fi
    kill 0
    # A child that was forked just now loses the signal. The container's end also ends this loop.
    if [ "$image" ]; then (while sleep 1; do kill 0; done &); fi
    wait
    exit "$status"
}

init_repository() {
    require_mounted
    require_switched
    if ! mkdir -p "$wal" "$backups"; then refuse "cannot write to $repository: is its disk mounted?"; fi
    if [ ! -f "$repository/README.txt" ] || [ "${1:-}" ]; then { print_readme "$repository" "$major" | write_file "$repository/README.txt"; } 2>/dev/null || true; fi
}

stream() {
    if [ "$any_receiver_confirms$unmanaged" ]; then
        # Without a slot pg_receivewal reports no flush position, and PostgreSQL never takes it for a synchronous standby.
        receiver_name=$slot
        set --
    else
        # --synchronous costs the primary throughput, so it is used only with zero_loss. Commits then wait for this name.
        receiver_name=${HAOP_ZERO_LOSS:+$slot}
        set -- --slot "$slot" ${HAOP_ZERO_LOSS:+--synchronous}
    fi
    receiver_options=$PGOPTIONS
    if [ "$unmanaged" ]; then
        receiver_options="$PGOPTIONS -c wal_sender_timeout=$sender_timeout"
        set -- --endpos "$(next_check_of_room)"
    fi
    count_cuts
    if [ "$is_slow" ]; then
        log_line WARNING 'the server has ended the connection again; the disk may be slow, so the timeout is longer for ten minutes'
        receiver_options="$PGOPTIONS -c wal_sender_timeout=60s"
    fi
    rm -f "$reconnect" "$idle"
    PGOPTIONS=$receiver_options "${bin}pg_receivewal" --no-password --no-loop --status-interval 1 --directory "$wal" "$@" \
        --dbname "$(conninfo read-write "$HAOP_REPLICATION_USER" '' '' "$receiver_name")" &
    receiver=$!
    print_ticks 1 4<&- | watch_folder 4<&- &
    watcher=$!
    compress_wal 4<&- &
    compressor=$!
    ended_with=0
    wait "$receiver" || ended_with=$?
    kill "$watcher" "$compressor" 2>/dev/null || true
    rm -f "$idle"
    wait "$compressor" || true  # else it could put a segment back that `prepare` moves to abandoned/
}

# pg_receivewal does not answer while it waits for the disk, so the short wal_sender_timeout cuts it off, and it begins its
# segment again. After two early cuts by one run of the server, it gets a long timeout. That is for ten minutes only, because
# a frozen receiver delays the server's shutdown for as long as its timeout.
count_cuts() {  # sets is_slow
    earlier_run=$server_run
    server_run=$(query_primary 'SELECT pg_postmaster_start_time()' 2>/dev/null) || true
    if has_streamed_long || [ "$server_run" != "$earlier_run" ]; then cuts=0; fi
    if [ "$server_run" = "$earlier_run" ] && [ "$ended_with" -eq 1 ]; then cuts=$((cuts + 1)); fi
    connected_at=$centiseconds is_slow=''
    if [ "$cuts" -ge 2 ]; then is_slow=yes; fi
}

has_streamed_long() { read_clock && [ "$((centiseconds - connected_at))" -ge 60000 ]; }

# Advances the slot for a pg_receivewal that does not use it: to the start of the segment that it writes. It has flushed
# the earlier ones.
advance_slot() {
    flushed=$(query_primary "SELECT lsn FROM pg_replication_slots,
        (SELECT min(write_lsn - (write_lsn - '0/0') % pg_size_bytes(current_setting('wal_segment_size'))) AS lsn
            FROM pg_stat_replication WHERE application_name = '$slot') AS archive
        WHERE slot_name = '$slot' AND lsn > restart_lsn" 2>/dev/null) || return 0  # `receive` logs that there is no primary
    if [ -z "$flushed" ]; then return; fi
    if ! why=$(maintenance_psql "$(conninfo_of_any read-write)" \
        -c "SELECT pg_catalog.pg_replication_slot_advance('$slot', '$flushed')" 2>&1); then
        log_line WARNING "cannot advance slot $slot: $why"
    fi
}

# Stops pg_receivewal if wal/ is deleted or replaced: it would confirm WAL to the primary that it writes to a deleted file.
watch_folder() {  # also stops it when this script has exited, the disk has no room, or it has to reconnect
    # shellcheck disable=SC3013,SC2094 # dash and BusyBox have -ef, which starts no program and writes nothing
    while [ "$wal" -ef /proc/self/fd/7 ] && script_is_running && keeps_room && ! must_reconnect; do
        read -r _ || sleep 1 >/dev/null 2>&1 7<&-
    done 7<"$wal" || true
    kill "$receiver"
}

must_reconnect() { [ -e "$reconnect" ] || { [ "$is_slow" ] && has_streamed_long; }; }  # starts no program

# After the clock was set back, pg_receivewal reports no position until the clock has reached the time of its last report.
reconnect_after_clock_step() {
    reported_at=$(query_primary "SELECT max(extract(epoch FROM reply_time))::bigint $own_sender" 2>/dev/null) || return 0
    if [ "${reported_at:-0}" -gt "$(($(date +%s) + 2))" ] && [ ! -e "$reconnect" ]; then
        log_line WARNING 'the clock was set back, so the receiver connects again' >&2
        : >"$reconnect"
    fi
}

compress_wal() {
    job=
    trap 'kill "$job" 2>/dev/null || true; exit 0' TERM
    while script_is_running; do
        if has_several_plain_files; then
            compressible >"$HAOP_SECRETS/compressible" 2>/dev/null &
            job=$!
            wait "$job" || true
            while read -r file && script_is_running; do compress "$file" || break; done <"$HAOP_SECRETS/compressible"
        fi
        if is_idle; then pause=10; else pause=2; fi
        sleep "$pause" &
        job=$!
        wait "$job"
    done >/dev/null 2>&1
}

# An idle archive has only the segment that it receives. This starts no program.
has_several_plain_files() {
    has_one=
    for file in "$wal"/0*[!tzy] "$repository"/abandoned/*Z/0*[!tzy]; do  # not .zst, .gz or .history
        if [ ! -f "$file" ]; then continue; fi
        if [ "$has_one" ]; then return 0; fi
        has_one=yes
    done
    return 1
}

# Prints the segments to compress. Skips the newest file (see unpack_newest), files that `compare_received` has yet to read,
# and WAL that a standby lacks: a promotion may read that from here, and with zero_loss the previous segment shows that
# the archive is complete.
compressible() {
    plain=$(find "$wal" "$repository"/abandoned/*Z -maxdepth 1 -type f -size "${size}c" -name '0*' ! -name '*.zst' ! -name '*.gz' ! -name '*.damaged' || true)
    if [ "$(printf '%s\n' "$plain" | wc -l)" -le 1 ]; then return; fi
    lacking=$(query_primary "SELECT min(restart_lsn) FROM pg_replication_slots WHERE slot_type = 'physical' AND slot_name !~ '^haop_archive(_2)?$'")
    if [ "$unmanaged" ]; then lacking=; fi  # the slots are the user's
    margin=1
    if [ "$HAOP_ZERO_LOSS" ]; then margin=$size; fi
    limit=$(segment_name 0 "$(($(position "${lacking:-7FFFFFFF/0}") - margin))")
    printf '%s\n' "$plain" | sort | awk -F / -v newest="$(segments | tail -n 1)" -v limit="${limit#????????}" \
        -v compared="$(find "$received" -type f | sed 's|.*/||' | tr '\n' ' ')" '
        $(NF - 1) != "wal" { print; next }
        substr($NF, 9, 16) "" < substr(newest, 9, 16) && substr($NF, 9, 16) "" < limit "" && !index(compared, substr($NF, 1, 24))'
}

compress() {  # a segment; keeps its modification time, the time of its last record
    # The offsite store knows a partial segment only as .gz.
    case $1 in *.partial) with='gzip -1' suffix=gz ;; *) with=$packer suffix=$packed ;; esac
    rm -f "$wal/.packing"  # a terminated compressor may still have it open
    # shellcheck disable=SC2086 # a program with options
    nice -n 19 $with <"$1" >"$wal/.packing" &
    job=$!
    if wait "$job" && touch -r "$1" "$wal/.packing" && sync "$wal/.packing" && mv "$wal/.packing" "$1.$suffix" && sync "${1%/*}"; then
        rm "$1"
    else
        rm -f "$wal/.packing"
        return 1
    fi
}

# Whether all WAL of the primary is here. Sets confirmed to the time of the check, the timeline and the position; the file
# "current" has the last such result.
is_current() {  # with "urgent": also reads the WAL, since the receiver's next report can take a second
    asked=$(now)
    answer=$(primary_command IDENTIFY_SYSTEM 2>/dev/null) || return 1
    read -r _ timeline written _ <<ANSWER
$answer
ANSWER
    for _ in $(seq 20); do
        now=$(received_lsn) || return 1
        if [ ! -d "$wal" ] || [ -z "$now" ]; then return 1; fi
        if [ "$(position "$now")" -ge "$(position "$written")" ] || { [ "${1:-}" ] && has_records "$now" "$written"; }; then
            for partial in "$wal"/*.partial; do  # one that is complete meanwhile has been flushed, and renamed
                if ! sync -d "$partial" 2>/dev/null && [ -e "$partial" ]; then return 1; fi
            done
            confirmed="$asked $timeline $written"
            echo "$confirmed" | write_file "$repository/current" 2>/dev/null
            return
        fi
        sleep 0.1
    done
    reconnect_after_clock_step
    return 1
}

# Whether the segment that is being received has valid records from one LSN to another. Until `compare_received` has
# run, it may have WAL that the primary has lost.
has_records() (
    exec >/dev/null 2>&1
    segment_size
    name=$(segment_name "$timeline" "$(position "$1")")
    [ -z "$(ls "$received")" ] && links=$(mktemp -d /tmp/haop.XXXXXX) || exit 1
    trap 'rm -rf "$links"' EXIT
    ln -s "$wal/$name.partial" "$links/$name" && "${bin}pg_waldump" --quiet --path "$links" --start "$1" --end "$2" "$name"
)

repeat_tend() {  # every ten seconds; while the server is idle, only when the schedule is due
    turns=0
    while sleep 10 && script_is_running; do
        turns=$((turns + 1))
        if [ "$turns" -lt 6 ] && is_idle && [ -e "$repository/checked" ]; then continue; fi
        sh "$0" tend || true
        if [ -e "$ran_schedule" ]; then turns=0 && rm -f "$ran_schedule"; fi
    done
}

tend() {
    if [ -f "$conflict" ]; then return; fi
    compare_received
    if needs_no_check; then run_schedule; return; fi
    begin_idle_check
    if ! is_current; then
        if ! has_room 2>/dev/null || disk_space "$repository" | awk '{ exit !($1 < $2 / 50) }'; then prune_unattended "$HAOP_KEEP"; fi  # the disk is full
        # A receiver that is only behind may stay so for hours.
        if has_room 2>/dev/null && [ "$(received_lsn)" ]; then run_schedule; fi
        return
    fi
    if [ -z "$unmanaged" ] && ! is_recent "$repository/slots" 5; then
        if renew_slots; then touch "$repository/slots"; fi
    fi
    names_can_wait "$timeline" "$written" || record_names || true
    end_idle_check
    run_schedule
}

# A standby that is promoted needs the WAL that the archive does not have yet. The archive's slot on a standby does not advance by itself.
renew_slots() {  # fails unless the slot was recreated on all standbys
    ports=$HAOP_PORTS left=-1
    for host in $HAOP_HOSTS; do
        standby=$(conninfo standby "$HAOP_REPLICATION_USER" "$host" "${ports%% *}")
        ports=${ports#* } left=$((left + 1))
        answer=$(replication_command "$standby" "READ_REPLICATION_SLOT $slot" 2>/dev/null) || continue
        case $answer in physical*) replication_command "$standby" "DROP_REPLICATION_SLOT $slot" >/dev/null || continue ;; esac
        if replication_command "$standby" "CREATE_REPLICATION_SLOT $slot PHYSICAL RESERVE_WAL" >/dev/null; then left=$((left - 1)); fi
    done
    [ "$left" -eq 0 ]
}
