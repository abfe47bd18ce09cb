# --- The archive has one history, that of the current primary. WAL of another one is set aside.

segments() {  # an extended regular expression for what follows the 24 digits: prints the names, in the order of WAL
    # As pg_receivewal orders them: of two timelines the newer one is last, and what is whole after what is partial.
    find "$wal" -maxdepth 1 -type f | sed 's|.*/||' | grep -E "^[0-9A-F]{24}$1\$" | sort -k 1.9,1.24 -k 1.1,1.8 -k 1.25r
}

next_position() {  # where pg_receivewal will go on: after the newest whole segment; nothing if there is no file
    newest=$(segments '([.]partial)?' | tail -n 1)
    if [ -z "$newest" ]; then return; fi
    within=${newest%.partial} within=${within#????????}
    number=$((0x${within%????????} * (0x100000000 / size) + 0x${within#????????}))
    case $newest in *.partial) ;; *) number=$((number + 1)) ;; esac
    printf '%s' "$((number * size))"
}

# pg_receivewal goes on after the newest file, so an empty one tells it where to begin.
begin_at() {  # timeline, position; the timeline before, if that is where this one begins
    if [ "$1" -gt 1 ]; then
        keep_history "$1" || return 1
    fi
    : >"$wal/.partial"
    if [ "${3:-}" ]; then  # until it arrives again, it is nowhere else: a restore looks for it in the new timeline
        before=$wal/$(segment_name "$3" "$2")
        if [ ! -f "$before" ]; then before=$before.partial; fi
        if [ -f "$before" ]; then head -c "$(($2 % size))" "$before" >"$wal/.partial" && truncate -s "$size" "$wal/.partial"; fi
        flush "$wal/.partial"
    fi
    mv "$wal/.partial" "$wal/$(segment_name "$1" "$2").partial"
}

keep_history() {  # timeline
    text=$(history_of "$1") && [ "$text" ] && printf '%s\n' "$text" >"$wal/.history" && flush "$wal/.history" &&
        mv "$wal/.history" "$wal/$(printf '%08X' "$1").history"
}

history_of() {  # timeline: the text of its history file, from the primary
    if [ "$1" -eq 1 ]; then return; fi
    answer=$(ask "TIMELINE_HISTORY $1") || return 1
    printf '%s' "${answer#*.history }"
}

# Where two histories part: the last timeline that both have, and the position at which the first of them left it.
# Prints nothing if they are the same. The first timeline is always common.
parting() {  # two chains
    printf '%s\n\n%s\n' "$1" "$2" | awk "$position_of"'
        function earlier(one, other) {
            if (one == "-" || (other != "-" && position(other) < position(one))) return other
            return one
        }
        !NF { other = 1; next }
        !other { mine[++count] = $1; left[count] = $2; next }
        mine[++at] != $1 { print last; exit }
        left[at] != $2 { print $1, earlier(left[at], $2); exit }
        { last = $0 }'
}

tell_copier() {  # removed or aside, a name: for offsite.sh, which has another copy of what was here
    if [ -f "$repository/offsite.begun" ]; then echo "$2" >>"$repository/offsite.$1" || true; fi
}

set_aside() {  # timeline, the position at which the primary's ends: moves all WAL after that; perhaps from a segment on
    first=${3:-$(segment_name "$1" "$(($(position "$2") + size - 1))")}
    aside=$repository/abandoned/$(date -u '+%Y%m%dT%H%M%SZ')
    # Histories stay: no other timeline may get the number, and a restore may go along it.
    segments '.*' | awk -v first="$first" '
        { timeline = substr($0, 1, 8) }
        timeline > substr(first, 1, 8) || (timeline == substr(first, 1, 8) && substr($0, 9, 16) >= substr(first, 9))' |
        while read -r name; do
            mkdir -p "$aside" && mv "$wal/$name" "$aside/" || exit 1
            tell_copier aside "$name.gz"
        done || return 1
    if [ -d "$aside" ]; then say WARNING "timeline $1 of the primary ends at $2: what the archive has after that is kept in $aside"; fi
    if [ -f "$repository/points" ]; then  # those that a restore has taken back can still be reached
        touch "$repository/undone"
        if [ "${3:-}" ]; then current=; else current=$timeline; fi  # a point of the new primary may be there already
        awk -v end="$2" -v current="$current" "$position_of"'
            FILENAME ~ /undone$/ { since[++count] = $1; until[count] = $2; next }
            position($1) <= position(end) || $4 == current { print; next }
            { for (at = 1; at <= count; at++) if ($2 > since[at] && $2 < until[at]) { print; next } }
        ' "$repository/undone" "$repository/points" >"$repository/.points"
        mv "$repository/.points" "$repository/points"
    fi
    for info in "$backups"/*.info; do
        if [ ! -f "$info" ]; then continue; fi
        read -r id _ of _ end _ <"$info"
        if [ "$of" -gt "$1" ] || { [ "$of" -eq "$1" ] && [ "$(position "$end")" -gt "$(position "$2")" ]; }; then
            echo "timeline $1 of the primary ends at $2, before the end of this backup" >"$backups/$id.unusable"
        fi
    done
}

follow() {  # makes the archive's history that of the primary
    newest=$(segments '([.]partial)?' | cut -c -8 | sort | tail -n 1)
    if [ -z "$newest" ]; then return; fi
    theirs=$(history_of "$timeline") || return 1
    theirs=$(chain "$timeline" "$theirs")
    # Lost by a power cut. Without it, the archive would seem to have nothing in common with the primary.
    if [ "$newest" != 00000001 ] && [ ! -s "$wal/$newest.history" ]; then keep_history "$((0x$newest))" || return 1; fi
    found=$(parting "$(chain "$((0x$newest))" "$(cat "$wal/$newest.history" 2>/dev/null)")" "$theirs")
    if [ -z "$found" ]; then keep_lost; return; fi
    common=${found% *}
    set_aside "$common" "${found#* }" || return 1
    read -r left next <<NEXT
$(printf '%s\n' "$theirs" | awk -v last="$common" 'seen { print $1; exit } $1 == last { seen = 1; printf "%s ", $2 }')
NEXT
    if [ -z "$next" ]; then return; fi
    bring_back "$common" "$left" || return 1
    reached=$(next_position)
    # Else pg_receivewal first has to receive the rest of the old timeline.
    if [ "${reached:-0}" -ge "$(($(position "$left") / size * size))" ]; then
        begin_at "$next" "$(position "$left")" "$common"
    fi
}

bring_back() {  # timeline, position: a restore may continue a history that an earlier one had left
    while reached=$(next_position) && [ "${reached:-0}" -gt 0 ] && [ "$reached" -le "$(position "$2")" ]; do
        before=$(find "$repository/abandoned" -name "$(segment_name "$1" "$reached")*" 2>/dev/null | sort | head -n 1)
        if [ -z "$before" ]; then return; fi
        mv "$before" "$wal/" || return 1
        case $before in *.partial) return ;; esac
    done
}

# A primary that has lost the end of its WAL, as after a power cut, writes another one in its place. What only the archive
# has is kept: whole segments at once; pg_receivewal writes over the last one, so `tend` compares it with a copy.
keep_lost() {
    end=$(position "$written")
    from=$(segment_name "$timeline" "$end")
    if [ ! -f "$wal/$from" ]; then from=$(segment_name "$timeline" "$((end + size))"); fi
    if [ "$(segments '([.]partial)?' | awk -v from="$from" 'substr($0, 1, 8) == substr(from, 1, 8) && substr($0, 1, 24) >= from')" ]; then
        set_aside "$timeline" "$written" "$from" || return 1
    fi
    partial=$wal/$(segment_name "$timeline" "$end").partial
    if [ -s "$partial" ]; then
        mkdir -p "$received" && cp "$partial" "$received/"
    fi
}

rest() { tail -c "+$2" "$1" | tr -d '\0' | head -c 1 | wc -c; }  # file, number of a byte: 0 if there is nothing from there on

compare_received() {
    for before in "$received"/*; do
        if [ ! -f "$before" ]; then continue; fi
        now=$wal/${before##*/}
        if [ ! -f "$now" ]; then now=${now%.partial}; fi
        differs=$(cmp "$before" "$now" 2>/dev/null | sed 's/.*differ: [a-z]* \([0-9]*\),.*/\1/')
        if [ "$differs" ] && [ "$(rest "$before" "$differs")" -gt 0 ]; then
            if [ "$(rest "$now" "$differs")" -eq 0 ]; then continue; fi  # not received again yet
            aside=$repository/abandoned/$(date -u '+%Y%m%dT%H%M%SZ')
            mkdir -p "$aside" && mv "$before" "$aside/" || return 1
            say WARNING "the primary has lost WAL: what the archive had of segment ${now##*/} is kept in $aside"
        fi
        rm -f "$before"
    done
}

reserve() {  # the slot; sets reserved and reserved_timeline, from where on it keeps WAL
    for _ in 1 2; do
        answer=$(ask "READ_REPLICATION_SLOT $slot") || return 1
        read -r kind reserved reserved_timeline <<ANSWER
$answer
ANSWER
        if [ "$reserved" ]; then return; fi
        if [ "$kind" ]; then ask "DROP_REPLICATION_SLOT $slot" >/dev/null || return 1; fi  # its WAL was removed
        ask "CREATE_REPLICATION_SLOT $slot PHYSICAL RESERVE_WAL" >/dev/null || return 1
    done
    return 1
}

# The primary may no longer have the WAL that comes next: the archive was away for too long.
step_over_gap() {
    next=$(next_position)
    if [ -z "$next" ] || [ "$next" -ge "$(position "$reserved")" ]; then return; fi
    newest=$(segments '([.]partial)?' | tail -n 1)
    wanted=$(segment_name "$((0x${newest%"${newest#????????}"}))" "$next")
    found=$(query "SELECT count(*) FROM pg_ls_waldir() WHERE name = '$wanted'") || return 1
    if [ "$found" -gt 0 ]; then return; fi
    say WARNING "the primary no longer has the WAL from $(lsn_of "$next") to $reserved: no restore to that time is possible"
    begin_at "$reserved_timeline" "$(position "$reserved")"
}

{% if patroni -%}
had_archive() {  # Patroni creates the slot before there is an archive, so this service keeps a note in its own volume
    [ "$(cat /etc/haop/.archived)" = "$system" ]
}
{%- else -%}
had_archive() {  # only an archive creates its slot
    [ "$(ask "READ_REPLICATION_SLOT $slot" | cut -d ' ' -f 1)" ]
}
{%- endif %}

identify() {  # sets timeline and written, the end of the WAL, of the primary; returns 1 if there is none
    answer=$(ask IDENTIFY_SYSTEM) || return 1
    read -r system timeline written _ <<ANSWER
$answer
ANSWER
    if [ -f "$repository/fetching" ]; then
        refuse "$repository was being filled from the other store: to go on, down --volumes, then up --from-backup"
    fi
    known=$(cat "$repository/system_identifier" 2>/dev/null || true)
    if [ -z "$known" ]; then
        if had_archive; then : >"$repository/anew"; fi
        printf '%s\n' "$system" >"$repository/system_identifier"
    elif [ "$system" != "$known" ]; then
        refuse "$repository has the backups of another cluster (system identifier $known): choose another folder in haop.toml"
    fi
{%- if patroni %}
    if ! had_archive; then printf '%s\n' "$system" >/etc/haop/.archived; fi
{%- endif %}
}

prepare() {  # a place from which the primary can send; returns 1 if there is no primary, or something failed
    identify || return 1
    size=$(ask 'SHOW wal_segment_size') || return 1
    size=$(($(printf '%s' "$size" | sed 's/MB$/ * 1048576/; s/GB$/ * 1073741824/')))
    printf '%s\n' "$size" >"$repository/segment_size" || return 1
    # pg_receivewal fills a new file with zeros before it writes to it, and refuses one that it has not filled.
    find "$wal" -name '*.partial' -size +0c ! -size "${size}c" -exec truncate -s 0 {} + || return 1
    reserve && follow && step_over_gap
}

received() {  # the position until which WAL has arrived; nothing if none arrives. Once a second pg_receivewal reports it
    query "SELECT write_lsn FROM pg_stat_replication JOIN pg_replication_slots ON active_pid = pid WHERE slot_name = '$slot'" \
        2>/dev/null
}

# Whether all WAL of the primary is here. The time of the file "current" is the last moment for which that is known.
is_current() {
    touch "$repository/.current" 2>/dev/null || return 1  # before the question
    answer=$(ask IDENTIFY_SYSTEM 2>/dev/null) || return 1
    read -r _ _ written _ <<ANSWER
$answer
ANSWER
    for _ in 1 2 3 4 5; do
        now=$(received) || return 1
        if [ ! -d "$wal" ] || [ -z "$now" ]; then return 1; fi
        if [ "$(position "$now")" -ge "$(position "$written")" ]; then
            sync -d "$wal"/*.partial 2>/dev/null || true
            mv "$repository/.current" "$repository/current"
            return
        fi
        sleep 0.5
    done
    return 1
}

tend() {  # every ten seconds
    compare_received
    if ! is_current; then
        if df -Pk "$repository" | awk 'NR == 2 { exit !($4 < $2 / 50) }'; then sh "$0" prune >/dev/null 2>&1 || true; fi  # it is full
        return
    fi
    if [ -z "$(find "$repository/slots" -mmin -5 2>/dev/null)" ]; then
        if renew_slots; then : >"$repository/slots"; fi
    fi
    scheduled
}

# A standby that is promoted needs the WAL that the archive does not have yet. Its slot does not move by itself.
renew_slots() {  # fails unless it has done so on all standbys
    ports=$HAOP_PORTS left=-1
    for host in $HAOP_HOSTS; do
        standby=$(conninfo standby "$HAOP_REPLICATION_USER" "$host" "${ports%% *}")
        ports=${ports#* } left=$((left + 1))
        answer=$(send "$standby" "READ_REPLICATION_SLOT $slot" 2>/dev/null) || continue
        case $answer in physical*) send "$standby" "DROP_REPLICATION_SLOT $slot" >/dev/null || continue ;; esac
        if send "$standby" "CREATE_REPLICATION_SLOT $slot PHYSICAL RESERVE_WAL" >/dev/null; then left=$((left - 1)); fi
    done
    [ "$left" -eq 0 ]
}
