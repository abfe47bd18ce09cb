# --- The schedule. At each of HAOP_TIMES the service takes a backup if that pays, and otherwise makes the checks that the backup
# would have made. Then it prunes, and tests a restore if that is due.

# Prints what is due: full, check, or nothing.
due_backup() {  # the result of newest_restorable, if that is known
    if [ -z "$HAOP_TIMES" ]; then return; fi
    newest=${1-$(newest_restorable)}
    if [ -z "$newest" ] || is_in_future "$newest" || newest_is_incremental; then echo full; return; fi
    present=$(date +%s)
    passed=$(last_scheduled_time "$present") age=$((passed - $(time_of "$newest")))
    if [ "$age" -le 0 ]; then return; fi
    # After a failed restore test, the next one needs a new backup.
    if backup_pays "$newest" "$passed" || { [ "$age" -ge "$almost_a_day" ] && tests_fail; }; then echo full; return; fi
    if is_recent "$repository/scheduled" "$(((present - passed) / 60 + 1))"; then return; fi
    if [ "$age" -ge "$almost_a_day" ] && [ "$unmanaged" ] && has_other_settings "$newest"; then echo full; else echo check; fi
}

almost_a_day=82800  # a backup may begin up to an hour after its time

last_scheduled_time() {  # Unix time: prints the last of HAOP_TIMES until then, as Unix time
    least=86400
    for time in $HAOP_TIMES; do
        ago=$((($1 - (1${time%:*} - 100) * 3600 - (1${time#*:} - 100) * 60) % 86400))  # 08 would be an octal number
        if [ "$ago" -lt "$least" ]; then least=$ago; fi
    done
    echo "$(($1 - least))"
}

time_of() { date -u -d "$(echo "$1" | sed -E 's/(....)(..)(..)T(..)(..)(..)Z/\1-\2-\3 \4:\5:\6/')" +%s; }  # ID

# Whether a backup pays at a time of the schedule: the last one is HAOP_FULL old; or it is a day old, and its WAL takes
# longer to replay than it takes to restore. To unpack, check and replay a byte of WAL takes about three times the processor
# time of a backup's byte: somewhat more for changed rows, somewhat less for images of pages.
backup_pays() {  # the newest backup, that time
    backup_age=$(($2 - $(time_of "$1")))
    if [ "$backup_age" -ge "$((HAOP_FULL - 3600))" ]; then return; fi
    if [ "$backup_age" -lt "$almost_a_day" ]; then return 1; fi
    segment_size
    read -r _ _ _ _ backup_end backup_kib _ <"$backups/$1.info"
    # WAL that comes later than the scheduled hour waits for the next time, so that no backup begins at the busiest moment.
    # Each check since the backup may have ended a segment that was almost empty.
    { find "$wal" -maxdepth 1 -name '????????????????????????*' ! -name '*.partial*' -exec stat -c '%Y %n' {} + 2>/dev/null || true; } |
        awk -v last="$(segment_name 0 "$(position "$backup_end")")" -v until="$(($2 + 3600))" -v now="$(date +%s)" -v size="$size" \
            -v checks="$(((backup_age + 3600) / 86400))" -v times="$HAOP_TIMES" -v kib="$backup_kib" '
            { name = $0; sub(/.*\//, "", name); name = substr(name, 9, 16) }
            name "" > substr(last, 9, 16) && ($1 <= until + 0 || $1 > now + 600) && !seen[name]++ { count++ }
            END { exit !(3 * (count - checks * split(times, each, " ")) * size > kib * 1024) }'
}

# Whether the schedule has made its check in the last 26 hours, and has had no reason for a newer backup. Both get two hours,
# also after the service's start, which writes the passfile.
is_backup_unneeded() {  # the newest backup; nobody asks about one of the last day, and the answer may cost a session
    [ "$HAOP_TIMES" ] && present=$(date +%s) && [ "$((present - $(time_of "$1")))" -gt 86400 ] &&
        { is_recent "$repository/scheduled" 1560 || is_recent "$HAOP_SECRETS/passfile" 120; } &&
        ! backup_pays "$1" "$(last_scheduled_time "$((present - 7200))")"
}

settings_digest() {  # prints a text that changes with the settings, and with the rules for logins
    # `haop up` grants pg_stat_file. A server without the grant must still get its backups.
    query_primary "SELECT sha256(textsend(string_agg(concat(name, '=', reset_val, pending_restart), ' ' ORDER BY name)))
        FROM pg_settings WHERE source = 'configuration file' OR pending_restart" "SELECT name, size, extract(epoch FROM modification)
        FROM unnest('{pg_hba.conf,pg_ident.conf}'::text[]) AS name, pg_stat_file(name, true)" 2>/dev/null | grep .
}

# The settings of the user's own server are neither in the WAL nor in haop.toml, so only a backup takes them to the offsite
# store. Once an hour at most: a server that is being tuned has enough load.
settings_need_backup() {  # the newest backup
    [ "$unmanaged" ] && [ "$HAOP_TIMES" ] && [ -f "$repository/offsite.begun" ] && ! is_recent "$HAOP_SECRETS/settings" 60 &&
        has_other_settings "$1"
}

has_other_settings() {  # than this backup
    digest=$(settings_digest) && [ "$digest" != "$(cat "$backups/$1.settings" 2>/dev/null)" ]
}

# Fails while a large job of another stack runs; see haop/backup/queue.py. A job that hangs holds this one up for an hour.
join_queue() {
    if [ ! -r /run/haop-queue/lock ] || ! type flock >/dev/null 2>&1; then return; fi
    exec 5</run/haop-queue/lock
    [ -e "$HAOP_SECRETS/queued" ] || touch "$HAOP_SECRETS/queued"
    if ! flock -n 5 && is_recent "$HAOP_SECRETS/queued" 60; then return 1; fi
    rm -f "$HAOP_SECRETS/queued"
}

run_schedule() {
    if is_recent "$repository/checked" 1 || ! lock_backups; then return; fi
    touch "$repository/checked"
    note_schedule
    if [ -z "$HAOP_TIMES" ] || is_recent "$repository/failed" 10; then record_gap || true; fi  # else `take` does
    if is_recent "$repository/failed" 10; then return; fi
    restorable=${HAOP_TIMES:+$(newest_restorable)}
    kind=$(due_backup "$restorable")
    if [ "$kind" ]; then
        if [ "$restorable" ] && ! join_queue; then return; fi
        take_scheduled "$repository/scheduled"
    elif [ "$HAOP_TIMES" ] && store_needs_full_backup && ! is_recent "$HAOP_SECRETS/replaced" 60; then  # a bad disk may damage each one
        log_line LOG 'the offsite store cannot get the newest backup whole'
        kind=full
        take_scheduled "$HAOP_SECRETS/replaced"
    elif settings_need_backup "$restorable"; then
        log_line LOG 'the newest backup lacks the present settings'
        kind=full
        take_scheduled "$HAOP_SECRETS/settings"
    elif ! { tests_fail && disk_is_low && [ "$(held_backup)" ]; }; then
        return 0
    fi
    (export HAOP_LOCKED=yes; prune_unattended "$(keep_for_schedule)")  # also if the disk is full
}

take_scheduled() {  # the file that gets the time of a success
    if [ "$kind" = check ]; then log_line LOG 'no backup is needed yet: check the server'; else log_line LOG 'take a scheduled backup'; fi
    if output=$(HAOP_LOCKED=yes nice -n 10 sh "$0" take "$kind" 2>&1); then
        if [ "$kind" != check ]; then log_line LOG "took backup $(printf '%s\n' "$output" | grep -v '^[.]$' | tail -n 1 | cut -d ' ' -f 1)"; fi
        touch "$1" || true
    else
        why=$(error_of "$output")
        log_line ERROR "the scheduled backup failed: $why"
        # A primary that was stopped meanwhile is no failure of the backups, and the backup is still due when it is back.
        if query_primary 'SELECT 1' >/dev/null 2>&1; then printf '%s\n' "$why" | write_file "$repository/failed" || true; fi
    fi
}
