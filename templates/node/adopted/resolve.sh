# --- The owner's decision on files that were put back. Each step can be repeated.

fail() { echo "$1" >&2; exit 1; }

# The entries of a data directory from before the adoption, which may be the volume's root.
former_entries() {
    for path in "$former"/* "$former"/.[!.]*; do
        case $path in "$former/$note" | "$former/PG_VERSION" | "$place"/haop | "$place"/haop.* | "$place/$major" | "$place/lost+found") continue ;; esac
        if [ -e "$path" ]; then printf '%s\n' "$path"; fi
    done
}

stage() {
    source=$data
    if [ "$former" ] && has_data "$former"; then source=$former; elif ! has_data "$data"; then source=$staged; fi
    if [ "$(cat "$source/PG_VERSION" 2>/dev/null)" != "$major" ]; then fail "the volume has no data directory of PostgreSQL $major"; fi
    if [ "$source" = "$data" ]; then
        rm -rf "$staged"
        mv "$data" "$staged"
    elif [ "$source" = "$former" ]; then
        write_note
        if has_data "$staged"; then rm -r "$staged"; fi  # an earlier copy, which could not be recovered
        mkdir -p "$staged"
        if [ -e "$former/postgresql.auto.conf" ]; then mv "$former/postgresql.auto.conf" "$data.adopted.conf"; fi
        former_entries | while IFS= read -r path; do mv "$path" "$staged/"; done
        mv "$former/PG_VERSION" "$staged/"
    fi
    chmod 0700 "$staged"
}

# The files get a timeline of their own: the archive and the endpoint have seen later WAL on theirs. Single-user mode
# needs no role, and older files may lack haop's.
use() {  # the highest timeline so far, a note for the history file
    if grep -qs rewinding "$data.fence"; then fail "an interrupted rewind has left these files unusable"; fi
    replace_file "$data.fence" put-back  # else after a failure the node would start, and delete the staged files
    stage
    cd "$staged"
    touch postgresql.auto.conf
    sed -i "/^primary_/d; /^synchron.*_standby_/d; /^restore_command/d; /^haop[.]/d; /^include 'FENCED/d" postgresql.auto.conf
    rm -f standby.signal postmaster.pid FENCED.txt haop-replaying
    rm -rf pg_replslot/*
    own=$(find pg_wal -maxdepth 1 | sed -n 's|.*/\([0-9A-F]\{8\}\)[0-9A-F]\{16\}$|\1|p' | sort | tail -n 1)
    own=$((0x${own:-1}))
    for other in $(seq "$((own + 1))" "$1"); do echo '# of another node' >"pg_wal/$(printf %08X "$other").history"; done
    : >recovery.signal
    prepare_older_data "$staged" "$HAOP_ADMIN" /run/secrets/superuser_password -c config_file=/etc/haop/postgresql.conf \
        -c hot_standby=off -c restore_command=false -c "recovery_target_timeline=$own" 2>/tmp/log ||
        fail "PostgreSQL cannot recover these files: $(sed -nE 's/.*(FATAL|PANIC): *//p' /tmp/log | tail -n 1)"
    if [ "$2" ]; then note_restore . "$(date +%s).0" "$2"; fi
    echo 'the files that were put back' >restored  # node.sh reads this marker
    flush .
    pg_controldata -D . | sed -n 's/^Database system identifier: *//p' >/tmp/system
    replace_file /var/lib/haop/system_identifier "$(cat /tmp/system)"
    count_start
}

set_aside() {
    if has_data "$data"; then mv "$data" "$data.before-$(date -u +%Y%m%dT%H%M%SZ)"; fi
    rm -f "$data.fence"
    flush "$place"
    find "${data%/*}" -maxdepth 1 -name "${data##*/}.before-*" | sort | tail -n 1
}

discard() {
    if [ "$former" ] && has_data "$former"; then
        write_note
        former_entries | while IFS= read -r path; do rm -rf "$path"; done
        rm "$former/PG_VERSION"
    fi
    if has_other_count; then rm -rf "$data"; fi  # else a copy was unpacked beside the node's own data
    rm -rf "$staged"
    count_start
    rm -f "$data.fence"
    flush "$place"
}
