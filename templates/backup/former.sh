# --- Former histories. An upgrade to another major version makes a cluster with another system identifier. The backups and
# the WAL of the one that has stopped are then a complete repository in former/, named after its identifier.

move_history() {  # from, to: all files but system_identifier
    for name in $history_files; do
        if [ -e "$1/$name" ]; then mv -T "$1/$name" "$2/$name"; fi
    done
}

# Makes the repository that of the cluster with this identifier; the services must not run. The file system_identifier leaves
# last and returns first, so that a later call can complete or reverse one that was killed.
switch() {  # system identifier; with "anew", the present history ends in any case, for the provisional one
    known=$(cat "$repository/system_identifier" 2>/dev/null || true)
    own=$repository/former/$1
    if [ -z "${2:-}" ] && [ "$known" = "$1" ] && [ ! -e "$own" ] && [ ! -e "$repository/switching" ]; then return; fi
    exec 9<"$repository"  # see lock_backups
    if type flock >/dev/null 2>&1; then flock 9; fi
    if [ "${2:-}" ]; then  # one identifier may then have several histories; a repeated call uses the same name
        if [ ! -s "$repository/switching" ]; then echo "$known-$(date +%s)" | write_file "$repository/switching"; fi
        aside=$repository/former/$(cat "$repository/switching") own=$repository/former/none
        accepted=$(cat "$repository/other_data" 2>/dev/null || true)
        case $accepted in "$1"-*[!0-9]*) ;; "$1"-[0-9]*) own=$repository/former/$accepted ;; esac
        if [ -f "$aside/system_identifier" ]; then known=; fi
    else
        : >"$repository/switching"
        aside=$repository/former/$known
        if [ "$known" = "$1" ]; then known=; fi
    fi
    flush "$repository"
    if [ "$known" ]; then set_history_aside "$1"; fi
    if [ -f "$own/system_identifier" ]; then mv "$own/system_identifier" "$repository/"; fi
    if [ -d "$own" ]; then
        flush "$repository"
        move_history "$own" "$repository"
        rm -rf "$own"
    elif [ ! -f "$repository/system_identifier" ]; then
        echo "$1" | write_file "$repository/system_identifier"
    fi
    echo "$major" | write_file "$repository/version"
    if [ -f "$repository/ended" ]; then echo - | write_file "$repository/ended"; fi  # the store may not allow to delete it
    rm -rf "$repository/trial" "$repository/checked" "$repository/slots" "$repository/offsite.copied" "$repository/offsite.rival" \
        "$repository"/offsite.failed-*
    end_provisional_histories
    flush "$repository"
    rm "$repository/switching"
}

require_switched() {
    if [ -s "$repository/switching" ]; then refuse "a command was interrupted while it changed $repository: haop protect --accept-data"; fi
    if [ -e "$repository/switching" ]; then refuse "an upgrade was interrupted while it changed $repository: repeat that haop upgrade"; fi
}

set_history_aside() {  # the identifier of the next one; moves the present one to the folder in aside
    case $known in *[!0-9]*) refuse "$repository/system_identifier is damaged" ;; esac
    mkdir -p "$aside"
    rm -f "$aside/offsite.finished"
    { cat "$repository/relatives" 2>/dev/null || true; printf '%s\n' "$known" "$1"; } | sort -u | write_file "$repository/relatives"
    cp "$repository/relatives" "$aside/"
    move_history "$repository" "$aside"
    if [ ! -f "$aside/version" ]; then  # the service was started by an older haop
        sed -n '1s/.* only PostgreSQL \([0-9]*\),.*/\1/p' "$aside/README.txt" 2>/dev/null | write_file "$aside/version"
    fi
    now | write_file "$aside/ended"
    flush "$repository"
    mv "$repository/system_identifier" "$aside/"
}

former_histories() {  # prints their names
    for folder in "$repository"/former/[0-9]*; do if [ -f "$folder/system_identifier" ]; then echo "${folder##*/}"; fi; done
}

# Prints the former histories that ended more than HAOP_KEEP ago, and have no kept backup; none while the present one has no
# backup, or fails its restore tests.
expired_histories() {
    if [ ! -d "$repository/former" ] || [ -z "$(newest_restorable)" ] || tests_fail; then return; fi
    former_histories | while read -r name; do
        if [ "$(find "$repository/former/$name/backups" -maxdepth 1 -name '*.keep' 2>/dev/null)" ]; then continue; fi
        awk -v before="$(($(date -u +%s) - HAOP_KEEP))" -v name="former/$name" \
            'NR == 1 && /^[0-9]+([.][0-9]+)?$/ && int($1) <= before { print name }' "$repository/former/$name/ended" 2>/dev/null || true
    done
}

use_history() {  # former/NAME; changes the variables of its shell
    repository=$HAOP_REPOSITORY/$1
    wal=$repository/wal backups=$repository/backups lists=$repository/names
}

expired_in_histories() {  # prints what prune_histories would remove
    expired_histories | while read -r name; do
        if [ "$(periodic_in "$repository/$name")" ]; then (use_history "$name"; expired_backups); else echo "$name"; fi
    done
}

thin_history() (  # former/NAME: prunes it like the present history
    use_history "$1"
    removed=$(remove_expired)
    if [ "$removed" ]; then
        echo "$removed"
        rm -f "$repository/offsite.finished"  # makes offsite.sh visit its line again
    fi
)

prune_histories() {  # prints those that it has removed; of one with a weekly or monthly backup, only the expired backups go
    rm -rf "$repository/former/.expired"
    expired_histories | while read -r name; do
        if [ -d "$repository/$name/backups" ] && type flock >/dev/null 2>&1; then
            exec 7<"$repository/$name/backups"
            flock -n 7 || continue  # a restore is reading it
        fi
        if [ "$(periodic_in "$repository/$name")" ]; then thin_history "$name"; continue; fi
        if [ -f "$repository/$name/offsite.line" ]; then cut -d ' ' -f 1 "$repository/$name/offsite.line" >>"$repository/offsite.expired" || true; fi
        mv "$repository/$name" "$repository/former/.expired"
        rm -rf "$repository/former/.expired"
        echo "$name"
    done
}
