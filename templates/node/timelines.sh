# --- Timelines and their history files.

own_timeline() {  # from the control file, or a newer history file that a promotion has written
    newest=$(find "$PGDATA/pg_wal" -name '*.history' | sed 's|.*/||; s|[.]history$||' | sort | tail -n 1)
    recorded=$(control_value "$PGDATA" "Latest checkpoint's TimeLineID")
    newest=$((0x${newest:-0}))
    if [ "$newest" -gt "${recorded:-0}" ]; then printf '%s' "$newest"; else printf '%s' "$recorded"; fi
}

# The timeline of a standby's data. The newest history file does not show it: a standby also fetches the files of
# timelines that it cannot follow.
replayed_timeline() {
    recorded=$(control_value "$PGDATA" "Latest checkpoint's TimeLineID")
    needed=$(control_value "$PGDATA" "Min recovery ending loc's timeline")
    if [ "${needed:-0}" -gt "${recorded:-0}" ]; then printf '%s' "$needed"; else printf '%s' "${recorded:-0}"; fi
}

# Sets history: the earlier timelines of the primary and their ends, one line each.
read_history() {
    history=$primary_history
    if [ "$history" ] || [ "$primary_timeline" -eq 1 ]; then return; fi
    history=$(query_primary "$HAOP_REWIND_USER" "$(history_query "$primary_timeline")") ||
        refuse "cannot read the history file of timeline $primary_timeline on $primary"
}

# The LSN at which the primary's history left a timeline; nothing if the timeline is not in its history.
fork_of() { printf '%s\n' "$history" | awk -v timeline="$1" '$1 == timeline { print $2 }'; }

fork_before() { printf '%s\n' "$history" | history_before "$1" | sed -n '$s/.* //p'; }  # where a timeline begins

history_before() { awk -v timeline="$1" '$1 ~ /^[0-9]+$/ && $1 + 0 < timeline { print $1, $2 }'; }

# Whether a timeline is the same on this node and the primary, and not two timelines with one number: compares their
# histories.
has_same_history() {  # this node's timeline, the timeline to compare: the same or an earlier one
    file=$PGDATA/pg_wal/$(printf '%08X' "$1").history
    [ ! -f "$file" ] || [ "$(history_before "$2" <"$file")" = "$(printf '%s\n' "$history" | history_before "$2")" ]
}

# Sets fork, the LSN up to which this node and the primary have the same WAL, and own, this node's timelines since then,
# the newest first. fork is empty if this node has no WAL of its own.
find_fork() {  # this node's timeline
    fork=0/0 own=
    if [ "$1" -eq "$primary_timeline" ] && has_same_history "$1" "$1"; then fork=$lost_after own=" $1 "; return; fi
    while read -r timeline end _; do
        case $timeline in '' | *[!0-9]*) continue ;; esac
        own="$own $timeline "
        left=$(fork_of "$timeline")
        if [ "$timeline" -eq "$primary_timeline" ]; then left=$end; fi
        if [ -z "$left" ] || ! has_same_history "$1" "$timeline"; then continue; fi
        fork=$left
        if [ "$end" != - ] && [ "$(position "$end")" -lt "$(position "$left")" ]; then fork=$end; fi
        return
    done <<CHAIN
$1 -
$(sort -rn "$PGDATA/pg_wal/$(printf '%08X' "$1").history" 2>/dev/null)
CHAIN
}

# Standbys request the history file of each timeline below the primary's, and cannot stream if one is missing. A
# promotion skips the numbers of other nodes' timelines; after a crash at that moment, their placeholder files may be
# missing.
fill_histories() {
    other=2
    while [ "$other" -lt "$mine" ]; do
        file=$PGDATA/pg_wal/$(printf '%08X' "$other").history
        if [ ! -f "$file" ]; then echo '# of another node' >"$file"; fi
        other=$((other + 1))
    done
}
