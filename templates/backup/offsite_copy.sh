# --- The service.

serve() {
    trap 'trap "" TERM; kill 0; exit 0' INT TERM
    while :; do
        repeat_each_minute choose_line
        repeat_each_minute copy_backups &
        repeat_each_minute copy_former &
        repeat_each_minute copy_configuration &
        repeat_each_minute copy_changes
        wait
        find "$state" -mindepth 1 -maxdepth 1 ! -name known_hosts -exec rm -rf {} +
    done &
    if [ "$in_container" ]; then await_repository; fi
    wait
}

# A container sees a disk that is mounted late only after a restart. Not while a command reads the store: that needs no disk.
await_repository() {
    until [ -d "$repository/wal" ]; do
        sleep 30 &
        wait "$!"
        if [ ! -d "$repository/wal" ] && ! grep -qsx rclone /proc/[0-9]*/comm; then exit_unmounted; fi
    done
}

copy_changes() {
    copy_wal || return 1
    if ! { verify_content && copy_metadata && watch_other_writers; }; then
        # While WAL can be written, which the next attempt tests, the pause stays at about a minute.
        rm -f "$state/announced"
        failures=4
        return 1
    fi
    write_status copied "$copied_until" || true
    if [ "$archived" != "$copied_position" ]; then write_status position "$archived" && copied_position=$archived; fi
    if [ "$archived_at" ]; then write_status complete "$archived_at" || true; fi
    rm -f "$repository/offsite.failed-copy_wal"  # before format 10
    if [ -f "$state/awaits_wal" ]; then rm -f "$state/awaits_wal" "$state/paused.copy_backups"; fi
    if [ "$said" ]; then rm -f "$state"/paused.*; fi  # the store answers again
}

repeat_each_minute() {  # a function; returns when the line is lost
    said='' failing='' failures=0
    until [ -f "$state/lost" ]; do
        begun=$(date +%s)
        : >"$state/paused.$1"
        read_clock
        due=$((centiseconds + 6000))
        if [ ! "$said" ]; then failing=$begun; fi
        if [ ! -f "$repository/system_identifier" ] || [ -f "$repository/fetching" ] || [ -f "$repository/switching" ]; then  # no repository yet
            due=$((centiseconds + 100))
        elif "$1" 2>"$state/$1.errors"; then
            if [ "$said" ]; then log_line LOG "$1: works again"; fi
            said='' failures=0
            rm -f "$repository/offsite.failed-$1"
            if [ "$1" = choose_line ]; then rm -f "$repository/offsite.failed-require_own_store"; return; fi
        else
            reason=$(rclone_error "$state/$1.errors")
            if [ "$reason" != "$said" ]; then log_line WARNING "$1: $reason"; fi
            said=$reason failures=$((failures + 1))
            write_status "failed-$1" "$failing $said" || true
            read_clock
            due=$((centiseconds + 100 * $(retry_delay "$1" "$failures")))
        fi
        { print_ticks 2 & } | while read_clock && [ "$centiseconds" -lt "$due" ] && [ -f "$state/paused.$1" ] && [ ! -f "$state/lost" ]; do
            read -r _ || sleep 2
        done
    done
}

retry_delay() {  # a function, its failures in a row: prints seconds
    case $1 in
        choose_line | copy_changes) delay=4 ;;  # new commits depend on these
        *) delay=60 ;;
    esac
    echo "$((delay << ($2 > 5 ? 5 : $2 - 1)))"
}

write_status() {  # a file suffix, a text, maybe another repository. Follows no symbolic link: the folder belongs to another user
    new=${3:-$repository}/.offsite-$1
    rm -f "$new"
    (umask 022 && set -C && printf '%s\n' "$2" >"$new") && mv -fT "$new" "${3:-$repository}/offsite.$1"
}
