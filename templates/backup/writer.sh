# --- One cluster writes to a repository. Clusters that were restored from it have the same system identifier, so each gets a
# writer name, which the restore records in the history file of its timeline, with the previous writer's name ("-": the first).

conflict=$HAOP_SECRETS/conflict  # why this cluster must not write here

writer_of() {  # reads a history file; prints its writer and the previous writer
    sed -n 's/.*haop restore .* writer=\([^ ]*\) after=\([^ ]*\).*/\1 \2/p' | awk '{ last = $0 } END { print NR ? last : "- -" }'
}

had_archive() {
    if [ "$patroni" ]; then  # Patroni creates the slot before there is an archive, so this service keeps a marker in its own volume
        [ "$(cat /etc/haop/.archived)" = "$system" ]
    elif [ "$unmanaged" ]; then
        [ "$(head -n 1 "$mount_record" 2>/dev/null)" = "$HAOP_REPOSITORY" ]
    else
        [ "$(primary_command "READ_REPLICATION_SLOT $slot" | cut -d ' ' -f 1)" ]
    fi
}

identify_primary() {  # sets timeline, history and written, the end of the WAL, of the primary; returns 1 if there is none
    if [ "$unmanaged" ]; then is_examined_server || return 1; fi
    answer=$(primary_command IDENTIFY_SYSTEM) || return 1
    read -r system timeline written _ <<ANSWER
$answer
ANSWER
    history=$(history_of "$timeline") || return 1
    if [ -f "$repository/fetching" ]; then
        refuse "$repository was being filled from the offsite store: to go on, down --volumes, then restore cluster"
    fi
    require_switched
    known=$(cat "$repository/system_identifier" 2>/dev/null || true)
    if [ -z "$known" ]; then
        if had_archive; then : >"$repository/anew"; fi
        echo "$system" | write_file "$repository/system_identifier" || return 1
    elif [ "$system" != "$known" ]; then
        refuse "$repository has the backups of another cluster (system identifier $known): choose another folder in haop.toml"
    fi
    if [ ! -s "$repository/version" ] && answer=$(primary_command 'SHOW server_version_num'); then
        echo "$((answer / 10000))" | write_file "$repository/version" 2>/dev/null || true
    fi
    remember_mount
    if [ "$patroni" ] && ! had_archive; then printf '%s\n' "$system" >/etc/haop/.archived; fi
}

report_conflict() {  # reason
    exec 4<&-
    locked=
    echo "$1" | tee "$conflict" >&2
    return 1
}

require_writer() { if [ -f "$conflict" ]; then refuse "$(cat "$conflict")"; fi; }

claim_repository() {  # fails unless the primary's cluster may write here
    # The lock lasts as long as this service.
    if [ "$locked" != "$(stat -c %d:%i "$wal")" ] && type flock >/dev/null 2>&1; then
        exec 4<"$wal"
        flock -n 4 || report_conflict "another running cluster writes to $repository" || return 1
        locked=$(stat -c %d:%i "$wal")
    fi
    ours=$(printf '%s\n' "$history" | writer_of)
    last=$(grep -ls '^[0-9].*[[:space:]].*/' "$wal"/*.history | tail -n 1)  # the newest undamaged one
    theirs=$(writer_of <"${last:-/dev/null}")
    if [ -z "$(wal_files | head -n 1)" ] || [ "${ours% *}" = "${theirs% *}" ]; then
        :
    elif [ -d "$repository/displaced/${ours% *}" ]; then
        report_conflict "the cluster that this one was restored from writes to $repository again" || return 1
    elif [ "${ours#* }" != "${theirs% *}" ] || [ "${ours% *}" = - ]; then
        displace_rehearsal || report_conflict "another cluster was restored from $repository, and has written to it" || return 1
    fi
    rm -f "$conflict"
}

# A cluster was restored from this repository while the primary's was only stopped: a rehearsal. Its files are moved to
# displaced/, as a complete repository of hard links. Its timelines must be removed: the primary's cluster will use their numbers.
displace_rehearsal() {
    first=$(awk -v name="${ours% *}" '$NF == "after=" name && $(NF - 1) != "writer=" name { print FILENAME; exit }' "$wal"/*.history 2>/dev/null)
    if [ -z "$first" ]; then return 1; fi
    other=$repository/displaced/${theirs% *}
    if [ ! -d "$other" ]; then
        rm -rf "$repository/.displaced" && mkdir -p "$repository/.displaced" "${other%/*}" || return 1
        for name in wal backups abandoned points undone segment_size system_identifier version README.txt; do
            if [ -e "$repository/$name" ]; then cp -al "$repository/$name" "$repository/.displaced/" || return 1; fi
        done
        find "$repository/.displaced" -name '*.partial' -exec sh -c 'cp -p "$1" "$1.own" && mv "$1.own" "$1"' - {} \; &&
            mv "$repository/.displaced" "$other" || return 1
    fi
    foreign=$(basename "$first" .history)
    log_line WARNING "a cluster that was restored from this repository has written to it: its WAL and backups are in $other"
    for info in "$backups"/*.info; do
        if [ -f "$info" ] && [ "$(cut -d ' ' -f 3 "$info")" -ge "$((0x$foreign))" ]; then rm -rf "${info%.info}" "${info%.info}".*; fi
    done
    grep -lxF "${theirs% *}" "$backups"/*.left /dev/null 2>/dev/null | while read -r mark; do rm "$mark"; done
    if [ -f "$repository/points" ]; then awk -v foreign="$((0x$foreign))" '$4 < foreign' "$repository/points" | write_file "$repository/points"; fi
    rm -f "$repository/current"
    forget_names "$((0x$foreign))"
    echo split | write_file "$repository/offsite.restored" || return 1  # the recorded offsite line belongs to the other cluster
    restore_abandoned "$(timeline_chain "$timeline" "$history" | sed "s|-\$|$written|")" || return 1
    # The history files are deleted last, so that a start after a crash repeats this function.
    find "$wal" "$repository/abandoned" -type f 2>/dev/null | awk -F / -v foreign="$foreign" '
        $NF ~ /^[0-9A-F]/ && substr($NF, 1, 8) "" >= foreign "" { print ($NF ~ /history/ ? 0 : 1), $0 }' | sort -r |
        while read -r _ file; do rm "$file"; done
}
