# --- Base backups. A folder for each, as a data directory; beside it ID.info, and marks: ID.keep, ID.unusable.

listing() {  # a line for each backup, the oldest first: ID PARENT TIMELINE START END KIB ENDED, kept, usable
    for folder in "$backups"/[0-9]*Z; do
        if [ ! -d "$folder" ] || [ ! -f "$folder.info" ]; then continue; fi
        read -r info <"$folder.info"
        if [ -e "$folder.keep" ]; then mark=kept; else mark=-; fi
        if [ -e "$folder.unusable" ]; then mark="$mark no"; else mark="$mark yes"; fi
        echo "$info $mark"
    done | awk '{ if ($2 != "-" && usable[$2] != "yes") $9 = "no"; usable[$1] = $9; print }'
}

numbered() {  # the segments in order: number, name, when it was written (seconds since 1970)
    # One that is shorter has no WAL yet: pg_receivewal first fills it with zeros.
    find "$wal" -maxdepth 1 -type f -size "${size}c" -exec stat -c '%n %Y' {} + | sed 's|.*/||' |
        awk -v in_four_gib="$((0x100000000 / size))" "$number"'
        $1 ~ /^[0-9A-F]+([.]partial)?$/ {
            printf "%.0f %s %s\n", number(substr($1, 9, 8)) * in_four_gib + number(substr($1, 17, 8)), $1, $2
        }' | sort -n
}

stretches() {  # of WAL without a gap: number of the first and of the last segment, and when these were written
    numbered | awk '
        # The rest of a partial one may never have arrived, unless another timeline has it.
        NR > 1 && ($1 > last + 1 || ($1 > last && !whole)) { print first, last, since, until; first = "" }
        first == "" { first = $1; since = $3 }
        { whole = ($1 == last && whole) || $2 !~ /partial/; last = $1; until = $3 }
        END { if (NR) print first, last, since, until }'
}

segment_size() { size=$(cat "$repository/segment_size" 2>/dev/null || echo 16777216); }

newest_restorable() {  # the newest backup that can be restored to the present; nothing if there is none
    segment_size
    begin=$(stretches | tail -n 1 | cut -d ' ' -f 1)
    listing | while read -r name _ _ start _ _ _ _ usable; do
        if [ "$usable" = yes ] && [ "$begin" ] && [ "$(($(position "$start") / size))" -ge "$begin" ]; then echo "$name"; fi
    done | tail -n 1
}

alone() {  # one change of the backups at a time; fails if there is another one
    if [ "${HAOP_LOCKED:-}" ] || ! type flock >/dev/null 2>&1; then return; fi
    exec 9<"$repository"
    flock -n 9
}

require_alone() { alone || refuse 'another backup is running, or backups are being removed'; }

field() {  # of the WAL that a backup needs: a line for each timeline, the newest first
    sed -n "s/.*\"$1\": \"\{0,1\}\([^\", }]*\).*/\1/p" "$new/backup_manifest"
}

copy() {  # the kind of server, further options
    from=$1
    shift
    rm -rf "$new"
    # A server does not wait for ever for a client that is stopped.
    writing "$new" env "PGOPTIONS=$PGOPTIONS -c tcp_user_timeout=0" "${bin}pg_basebackup" --no-password --dbname "$(any "$from")" \
        --pgdata "$new" --checkpoint fast --wal-method none --label "$id" --no-sync "$@"
}

await_received() {  # timeline, LSN: a backup is worth nothing without the WAL until its end
    segment_size
    last='' tries=0
    until [ -f "$wal/$(segment_name "$1" "$(position "$2")")" ]; do  # else it has only a part of that segment
        now=$(received) || true
        if [ "$now" ] && [ "$(position "$now")" -ge "$(position "$2")" ]; then return; fi
        if [ "$now" = "$last" ]; then tries=$((tries + 1)); else last=$now tries=0; fi
        if [ "$tries" -gt 600 ]; then refuse "WAL does not arrive: the backup needs it until $2"; fi
        sleep 0.1
    done
}

take() {  # prints the line of its listing
    if [ -z "${HAOP_LOCKED:-}" ] && type flock >/dev/null 2>&1; then
        exec 9<"$repository"
        if ! flock -n 9; then
            : >"$repository/hurry"  # the scheduled one may just be running
            flock 9
        fi
        rm -f "$repository/hurry"
    fi
    identify
    rm -rf "$backups"/.[0-9]*
    id=$(ago 0)
    if [ -e "$backups/$id" ]; then  # two in one second
        sleep 1
        id=$(ago 0)
    fi
    new=$backups/.$id
    spaces=$(query "SELECT string_agg(spcname, ', ') FROM pg_tablespace WHERE pg_tablespace_location(oid) LIKE '/%'")
    if [ "$spaces" ]; then refuse "tablespaces cannot be backed up ($spaces): move their tables to pg_default"; fi
    parent=$(newest_restorable)
    # Only what changed is read, so the primary can do it at once. A standby would first have to wait for a checkpoint.
    if [ "$major" -lt 17 ] || [ "${1:-}" = full ] || [ -z "$parent" ] ||
        ! copy read-write --incremental "$backups/$parent/backup_manifest"; then
        # The WAL before the archive began is nowhere, and a backup of a standby may need it.
        if [ "$parent" ]; then copy prefer-standby; else copy read-write; fi
        parent=-
    fi
    ended=$(date -u +%s.%N)
    case $ended in *N) ended=$((${ended%.*} + 1)) ;; esac
    end=$(field End-LSN | head -n 1) timeline=$(field Timeline | head -n 1)
    await_received "$timeline" "$end"
    durable "$new"
    echo "$id $parent $timeline $(field Start-LSN | tail -n 1) $end $(du -sk "$new" | cut -f 1) $ended" >"$new.info"
    mv "$new.info" "$backups/$id.info"
    mv "$new" "$backups/$id"
    flush "$backups"
    rm -f "$repository/failed"
    listing | tail -n 1
}

ago() { date -u -d "@$(($(date -u +%s) - $1))" +%Y%m%dT%H%M%SZ; }  # seconds

# Prints full or changes if a backup is due: there is none to restore, or one of the day's times has passed since the last.
due() {
    if [ -z "$HAOP_TIMES" ]; then return; fi
    newest=$(newest_restorable)
    if [ -z "$newest" ]; then echo full; return; fi
    passed=$(for time in $HAOP_TIMES; do
        for day in 0 86400; do printf '%s\n' "$(ago "$day" | cut -c -9)${time%:*}${time#*:}00Z"; done
    done | awk -v now="$(ago 0)" -v newest="$newest" '$0 <= now && $0 > newest')
    if [ -z "$passed" ]; then return; fi
    listing | awk -v since="$(ago "$((HAOP_FULL - 3600))")" '
        $2 == "-" && $9 == "yes" && $1 > since { recent = 1 }
        END { print recent ? "changes" : "full" }'
}

scheduled() {
    if [ "$(find "$repository/checked" -mmin -1 2>/dev/null)" ] || [ "$(find "$repository/failed" -mmin -10 2>/dev/null)" ] ||
        ! alone; then return; fi
    kind=$(due)
    : >"$repository/checked"
    if [ -z "$kind" ]; then return; fi
    say LOG "take a scheduled backup ($kind)"
    rm -f "$repository/hurry"
    if HAOP_LOCKED=yes HAOP_GENTLE=yes sh "$0" take "$kind" >"$repository/output" 2>&1; then
        say LOG "took backup $(tail -n 1 "$repository/output" | cut -d ' ' -f 1)"
    else
        why=$(sed -nE 's/.*(ERROR|FATAL|error): *(haop: )?//p' "$repository/output" | tail -n 1)
        printf '%s\n' "${why:-see $repository/output}" >"$repository/failed"
        say ERROR "the scheduled backup failed: ${why:-see $repository/output}"
    fi
    HAOP_LOCKED=yes sh "$0" prune >/dev/null 2>&1 || true  # also if the disk is full
}

# The backups that are not needed, the youngest first. Needed are: those of the last HAOP_KEEP seconds and the last one
# before, so that every moment since then can be restored; the HAOP_MINIMUM newest; those that an operator keeps, and
# the last one that a drill has restored; and all parents of these.
doomed() {
    listing | awk -v since="$(ago "$HAOP_KEEP")" -v minimum="$HAOP_MINIMUM" -v drilled="$(cat "$repository/drilled" 2>/dev/null)" '
        { id[NR] = $1; parent[$1] = $2; usable[$1] = $9 == "yes" }
        $1 > since || $8 == "kept" || $1 == drilled { needed[$1] = 1 }
        $1 <= since && $9 == "yes" { before = $1 }
        END {
            needed[before] = 1
            for (at = NR; at && count < minimum; at--) if (usable[id[at]]) { needed[id[at]] = 1; count++ }
            for (at = NR; at; at--) if (needed[id[at]]) needed[parent[id[at]]] = 1; else print id[at]
        }'
}

prune() {
{%- if ambiguous_keep %}
    HAOP_KEEP=  # backup.keep may mean minutes or months; a service that was not restarted yet has it as minutes
{%- endif %}
    if [ -z "$HAOP_KEEP" ]; then return; fi
    if [ "${1:-}" = doomed ]; then doomed; return; fi
    require_alone
    exec 8<"$backups"
    if type flock >/dev/null 2>&1 && ! flock -n 8; then refuse 'a restore is reading the backups'; fi
    doomed | while read -r id; do  # none loses its parent before it goes
        mv "$backups/$id" "$backups/.$id"
        rm -f "$backups/$id.info" "$backups/$id.unusable" "$backups/$id.keep"
        rm -rf "$backups/.$id"
        tell_copier removed "backups/$id.info"
        tell_copier removed "backups/$id.tar.gz"
        echo "$id"
    done
    segment_size
    first=$(listing | while read -r _ _ of start _; do segment_name "$of" "$(position "$start")"; echo; done |
        cut -c 9- | sort | head -n 1)
    if [ "$first" ]; then
        for name in $(segments '.*' | awk -v first="$first" 'substr($0, 9, 16) < first'); do
            rm -f "$wal/$name"
            tell_copier removed "wal/$name.gz"
        done
        if [ -f "$repository/offsite.removed" ]; then
            tail -n 20000 "$repository/offsite.removed" >"$repository/.removed" && mv "$repository/.removed" "$repository/offsite.removed"
        fi
    fi
    if [ -f "$repository/points" ]; then
        awk -v since="$(listing | awk 'NR == 1 { print $7 }')" '$2 >= since' "$repository/points" >"$repository/.points"
        mv "$repository/.points" "$repository/points"
    fi
    find "$repository/abandoned" -mindepth 1 -maxdepth 1 -mtime "+$((HAOP_KEEP / 86400))" -exec rm -rf {} + 2>/dev/null || true
}

keep() { if [ -d "$backups/$1" ]; then : >"$backups/$1.keep"; else refuse "there is no backup $1"; fi; }
drilled() { echo "$1" >"$repository/drilled"; }  # a drill has restored it, so it is the last to go
unkeep() { if [ -d "$backups/$1" ]; then rm -f "$backups/$1.keep"; else refuse "there is no backup $1"; fi; }

verify() {
    status=0
    "${bin}pg_verifybackup" --no-parse-wal --quiet "$backups/$1" || status=$?
    if [ "$status" -eq 1 ]; then echo 'a file differs from the manifest' >"$backups/$1.unusable"; fi
    return "$status"
}

# Every segment but the last of each timeline: a record may continue in the next one. Damaged WAL is renamed. So it is a
# gap, as if it had never arrived, and the next scheduled backup begins anew.
verify_wal() {
    segment_size
    result=0
    numbered | grep -v partial | sort -k 2.1,2.8 -k 1,1n | awk '
        substr($2, 1, 8) != timeline || $1 != last + 1 { if (before) print first, before; first = $2; before = ""; name = "" }
        name { before = name }
        { timeline = substr($2, 1, 8); last = $1; name = $2 }
        END { if (before) print first, before }' >"$repository/runs"
    while read -r from to; do
        if ! output=$("${bin}pg_waldump" --quiet --path "$wal" "$from" "$to" 2>&1); then
            at=$(printf '%s' "$output" | grep -o '[0-9A-F]\{1,8\}/[0-9A-F]\{1,8\}' | tail -n 1)
            name=$(segment_name "$((0x${from%????????????????}))" "$(position "${at:-0/0}")")
            if [ "$at" ] && [ -f "$wal/$name" ]; then mv "$wal/$name" "$wal/$name.damaged"; fi
            echo "WAL is damaged at ${at:-an unknown position}: ${output##*error: }"
            result=1
        fi
    done <"$repository/runs"
    return "$result"
}

now() {  # seconds since 1970, with a fraction: much can happen in a second
    at=$(date -u +%s.%N)
    case $at in *N | *.) at=${at%.*}.999 ;; esac
    echo "$at"
}

point() { printf '%s %s %s %s\n' "$2" "$(now)" "$1" "$3" >>"$repository/points"; }

newest_timeline() {
    newest=$(numbered | cut -d ' ' -f 2 | cut -c -8 | sort | tail -n 1)
    echo "$((0x${newest:-0}))"
}

undone() {
    segment_size
    printf '%s %s %s\n' "$1" "$(now)" "$(newest_timeline)" >>"$repository/undone" && flush "$repository/undone"
}

health() {
    # While a backup is taken, nobody else looks.
    if [ "$(find "$repository/current" -mmin +1 2>/dev/null)" ]; then is_current || true; fi
    if [ -f "$repository/current" ]; then stat -c 'current %Y' "$repository/current"; fi
    echo "restorable $(newest_restorable)"
    if [ "$(find "$repository/anew" -mtime -7 2>/dev/null)" ]; then echo anew yes; fi
    if [ -f "$repository/failed" ]; then sed 's/^/failed /' "$repository/failed"; fi
    if [ -f "$repository/untried" ]; then sed 's/^/untried /' "$repository/untried"; fi
    sed 's/^/copied /' "$repository/offsite.copied" 2>/dev/null || true
    sed 's/^/elsewhere /' "$repository/offsite.backups" 2>/dev/null || true
    cat "$repository"/offsite.failed-* 2>/dev/null | head -n 1 | sed 's/^/uncopied /'
    df -Pk "$repository" | awk 'NR == 2 { print "free", $4, $2 }'
}

state() {
    is_current || true
    segment_size
    echo "history $(newest_timeline) $size"
    echo "place $repository"
    health
    listing | sed 's/^/backup /'
    stretches | sed 's/^/wal /'
    sed 's/^/point /' "$repository/points" 2>/dev/null || true
    sed 's/^/undone /' "$repository/undone" 2>/dev/null || true
}
