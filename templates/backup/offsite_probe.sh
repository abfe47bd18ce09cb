# --- The test of a store before a cluster uses it.

give_up_early() {  # a store that does not answer must not hold up `haop up`
    list_attempts=1
    export RCLONE_LOW_LEVEL_RETRIES=1 RCLONE_TIMEOUT=10s
}

check() {
    give_up_early
    is_new=
    require_own_store note_new_store 2>"$state/errors" || refuse "$(rclone_error "$state/errors")"
    if [ "$is_new" ]; then probe; fi  # a bucket that does not exist is listed as empty
}

note_new_store() { is_new=yes; }

# Prints what the store holds: "empty", "backups" with the identifier of its first cluster, or "unreadable" for other files
# and for backups with another password.
survey() {  # with "quickly": as check
    if [ "${1:-}" ]; then give_up_early; fi
    list_store --exclude '/haop-probe-*' "store:$HAOP_STORE/" >"$state/root" 2>"$state/errors" || refuse_unreadable
    if [ ! -s "$state/root" ]; then echo empty; return; fi
    list_store closed: >"$state/root" 2>"$state/errors" || refuse_unreadable
    if grep -qx system_identifier "$state/root"; then
        rclone cat closed:system_identifier >"$state/identifier" 2>"$state/errors" || refuse_unreadable
        echo "backups $(tr -cd 0-9 <"$state/identifier")"
    elif grep -qxE '(wal|backups|lines)/' "$state/root"; then
        echo backups
    else
        echo unreadable
    fi
}

# Writes an object, reads it, and deletes it; prints "kept" if the store refuses that. Only its content is encrypted, so that a
# store with such an object still counts as empty under another password.
probe() {
    export RCLONE_CONFIG_CLOSED_FILENAME_ENCRYPTION=off
    probe_name=haop-probe-$(random)$(random)
    echo "$probe_name" >"$state/probe"
    upload "$state/probe" "closed:$probe_name" 2>"$state/errors" || refuse "the offsite store cannot be written: $(rclone_error "$state/errors")"
    answer=$(rclone cat "closed:$probe_name" 2>"$state/errors") || answer=
    rclone deletefile "closed:$probe_name" 2>/dev/null || echo kept
    if [ "$answer" != "$probe_name" ]; then refuse "the offsite store does not return what was written: $(rclone_error "$state/errors")"; fi
}
