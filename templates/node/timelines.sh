# --- Timelines and their history files.

placeholder='# of another node'  # the history file of a timeline whose number a promotion has skipped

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

# Reads a history file, and prints each earlier timeline and its end, the newest first. After a recovery to a position
# before a fork the file still names that fork, which was never reached: no timeline ends after a later one.
forks() {
    awk '$1 ~ /^[0-9]+$/ { timeline[++count] = $1; end[count] = $2 }
        END {
            for (; count > 0; count--) {
                split(end[count], half, "/")
                padded = "x" substr("00000000", length(half[1]) + 1) half[1] substr("00000000", length(half[2]) + 1) half[2]
                if (!least || padded < least) { least = padded; lsn = end[count] }
                print timeline[count], lsn
            }
        }'
}

# The LSN at which the primary's history left a timeline; nothing if the timeline is not in its history.
fork_of() { printf '%s\n' "$history" | forks | awk -v timeline="$1" '$1 == timeline { print $2 }'; }

fork_before() { printf '%s\n' "$history" | forks | history_before "$1" | sed -n '1s/.* //p'; }  # where a timeline begins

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
$(forks 2>/dev/null <"$PGDATA/pg_wal/$(printf '%08X' "$1").history")
CHAIN
}

# Standbys request the history file of each timeline below the primary's, and cannot stream if one is missing. A
# promotion skips the numbers of other nodes' timelines; after a crash at that moment, their placeholder files may be
# missing. On a full disk the file stays empty, which serves as well.
fill_histories() {
    other=2
    while [ "$other" -lt "$mine" ]; do
        file=$PGDATA/pg_wal/$(printf '%08X' "$other").history
        if [ ! -f "$file" ]; then echo "$placeholder" >"$file" || [ -f "$file" ]; fi
        other=$((other + 1))
    done
}

is_timeline_of_primary() {  # timeline: whether the primary is on a timeline with that number, or was
    if [ -z "$primary" ]; then return 1; fi
    read_history
    [ "$1" -eq "$primary_timeline" ] || [ "$(fork_of "$1")" ]
}

# Whether a timeline with a complete history file has never begun on this standby, and the primary will not send it.
# Without a primary it may be the cluster's newest one.
is_abandoned() {  # timeline, the LSN of its start, its segments
    if [ -z "$primary" ] || { is_timeline_of_primary "$1" && has_same_history "$1" "$1"; }; then return 1; fi
    if [ -z "$3" ]; then return; fi
    size=$(control_value "$PGDATA" 'Bytes per WAL segment')
    [ "$(position "$(end_of_wal "$1" "$2" "$(lsn_of "$(($(position "$2") + 8))")")")" -eq "$(position "$2")" ]
}

# A standby aims for the newest timeline with a history file. It does not start if that is a placeholder, and never
# streams if the primary does not know it. A failed promotion leaves such files, and a copy of the last segment, by whose
# name the other nodes, and haop, would take this node for promoted. That copy has no WAL of its own: PostgreSQL writes
# the history file before the first record.
remove_unused_timelines() {
    for later in $(find "$PGDATA/pg_wal/" -maxdepth 1 |
        sed -n 's|.*/\([0-9A-F]\{8\}\)[0-9A-F]\{16\}$|\1|p; s|.*/\([0-9A-F]\{8\}\)[.]history$|\1|p' | sort -ru); do
        if [ "$((0x$later))" -le "$mine" ]; then return; fi
        its_history=$PGDATA/pg_wal/$later.history
        its_segments=$(find "$PGDATA/pg_wal/" -maxdepth 1 -name "$later????????????????")
        its_start=$(awk '$1 ~ /^[0-9]+$/ { start = NF > 2 ? $2 : "" } END { print start }' "$its_history" 2>/dev/null || true)
        if [ "$its_start" ]; then
            if ! is_abandoned "$((0x$later))" "$its_start" "$its_segments"; then return; fi
        elif [ "$its_segments" ] && [ -e "$its_history" ] && ! grep -qx "$placeholder" "$its_history"; then
            # The segments may have commits that no other node has.
            is_timeline_of_primary "$((0x$later))" ||
                refuse "$its_history is damaged, and no primary has that timeline; if another node is primary: haop rebuild $HAOP_NODE"
            rm "$its_history"  # the WAL receiver fetches it again
            return
        fi
        rm -f "$PGDATA/pg_wal/$later"???????????????? "$its_history" "$PGDATA/pg_wal/archive_status/$later".history.*
        log_line LOG "removed the files of timeline $((0x$later)), which never began on this node"
    done
}
