# --- The service.

serve() {
    trap 'trap "" TERM; kill 0; exit 0' INT TERM
    open_timer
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
    remove_status failed-copy_wal  # before format 10
    if [ -f "$state/awaits_wal" ]; then rm -f "$state/awaits_wal" "$state/paused.copy_backups"; fi
    if [ "$said" ]; then rm -f "$state"/paused.*; fi  # the store answers again
}

repeat_each_minute() {  # a function; returns when the line is lost
    said='' failing='' failures=0
    until [ -f "$state/lost" ]; do
        # shellcheck disable=SC3028 # see is_recent
        begun=${EPOCHSECONDS:-$(date +%s)}
        : >"$state/paused.$1"
        read_clock
        due=$((centiseconds + 6000))
        if [ ! "$said" ]; then failing=$begun; fi
        if [ ! -f "$repository/system_identifier" ] || [ -f "$repository/fetching" ] || [ -f "$repository/switching" ]; then  # no repository yet
            due=$((centiseconds + 100))
        elif "$1" 2>"$state/$1.errors"; then
            if [ "$said" ]; then log_line LOG "$1: works again"; fi
            said='' failures=0
            remove_status "failed-$1"
            if [ "$1" = choose_line ]; then rm -f "$repository/offsite.failed-require_own_store"; return; fi
        else
            reason=$(rclone_error "$state/$1.errors")
            if [ "$reason" != "$said" ]; then log_line WARNING "$1: $reason"; fi
            said=$reason failures=$((failures + 1))
            write_status "failed-$1" "$failing $said" || true
            read_clock
            due=$((centiseconds + 100 * $(retry_delay "$1" "$failures")))
        fi
        while read_clock && [ "$centiseconds" -lt "$due" ] && [ -f "$state/paused.$1" ] && [ ! -f "$state/lost" ]; do pause_for 2; done
    done
}

# BusyBox and bash wait without starting a program, if they read with a timeout from a pipe that nobody writes to.
# shellcheck disable=SC3045 # this tests whether the shell has the option
open_timer() {
    has_timer=
    if ! { echo | read -r -t 5 _ && mkfifo "$state/timer"; } 2>/dev/null; then return; fi
    exec 8<>"$state/timer"
    rm "$state/timer"
    has_timer=yes
}

# shellcheck disable=SC3045 # see open_timer
pause_for() { if [ "$has_timer" ]; then read -r -t "$1" _ <&8 || true; else sleep "$1"; fi; }  # seconds

# Skips a function whose files are as at its last two successes. One is not enough: times of files may have whole seconds.
unless_unchanged() {  # a function, all files and folders that it reads
    set -- "$1" "$(shift && stat -L -c '%n %i %s %y %z' "$@" 2>/dev/null)"
    eval "seen_before=\${seen_by_$1:-}"
    # shellcheck disable=SC2154 # eval has set it
    if [ "$2" ] && [ "$seen_before" = "twice $2" ]; then return; fi
    if [ "$seen_before" = "once $2" ]; then set -- "$1" "twice $2"; else set -- "$1" "once $2"; fi
    "$1" && eval "seen_by_$1=\$2"
}

retry_delay() {  # a function, its failures in a row: prints seconds
    case $1 in
        choose_line | copy_changes) delay=4 ;;  # new commits depend on these
        *) delay=60 ;;
    esac
    echo "$((delay << ($2 > 5 ? 5 : $2 - 1)))"
}

remove_status() { if [ -e "$repository/offsite.$1" ]; then rm -f "$repository/offsite.$1"; fi; }  # a file suffix

write_status() {  # a file suffix, a text, maybe another repository. Follows no symbolic link: the folder belongs to another user
    new=${3:-$repository}/.offsite-$1
    rm -f "$new"
    (umask 022 && set -C && printf '%s\n' "$2" >"$new") && mv -fT "$new" "${3:-$repository}/offsite.$1"
}
