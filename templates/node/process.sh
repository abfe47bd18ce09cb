# --- As a process of this machine: the log and its rotation.

# Log rotation. PostgreSQL's logging collector opens $log by its name, so a background process can rename the file and
# ask the collector to reopen it. All processes of the server hold the pipe $log.alive open; the background process
# reads from it and so notices when the last of them exits. It is not a child of the server, which would take its exit
# for a crash. If it is killed, the server keeps running, but its log grows without limit.
log=${PGDATA%/*}/log

rotate_log() {  # succeeds if the log was too large and was rotated; $log.1 is the previous file, and so on
    if [ -z "$(find "$log" -size "+${log_bytes}c" 2>/dev/null)" ]; then return 1; fi
    number=$((log_files - 1))
    while [ "$number" -gt 1 ]; do
        if [ -e "$log.$((number - 1))" ]; then mv "$log.$((number - 1))" "$log.$number"; fi
        number=$((number - 1))
    done
    mv "$log" "$log.1"
}

rotate_log_forever() {
    pause=5
    while sleep "$pause"; do
        if rotate_log; then pause=1; else pause=5; fi
        if [ ! -e "$log" ]; then "${HAOP_BINDIR:+$HAOP_BINDIR/}pg_ctl" logrotate -s -D "$PGDATA"; fi
    done
}

rotate_log || true
if true >>"$log"; then exec >>"$log" 2>&1; fi  # a full disk may have no space for a new file
rm -f "$log.alive"
if mkfifo "$log.alive"; then
    exec 8<>"$log.alive"
    (
        exec 8>&- >/dev/null 2>&1
        set +e  # the log may not exist yet
        cd /    # do not prevent an unmount of the disk
        (
            rotate_log_forever 7<&- &
            read -r _ <&7
            kill "$!"
        ) &
    ) 7<"$log.alive"
fi

place=$(cd "$(dirname "$PGDATA")" && pwd -P)  # this node's folder
