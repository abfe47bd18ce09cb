# --- Reading the store. In a versioned bucket that includes deleted files: an intruder cannot destroy versions under object lock.

kept_listing=$state/listing.tar is_kept='' vanished=''  # in the service's folder, which outlasts a command
shared_backup='' shared_archive=''

prepare_command() {
    start_keepalive
    list_attempts=3
    state=$(mktemp -d /tmp/haop.XXXXXX)
    trap 'kill "$ticker" 2>/dev/null || true; rm -rf "$state"' EXIT
}

refuse_unreadable() {
    reason=$(rclone_error "$state/errors")
    if has_met_damage "$state/errors"; then
        refuse "objects of the offsite store were overwritten or damaged ($reason). $(earlier_versions_hint)"
    fi
    # Backblaze enforces its caps by denying access, and its answer to a HEAD request has no text that could say so.
    raise_cap="raise it on Backblaze's page Caps & Alerts, or wait for the next day"
    if grep -q 'cap exceeded' "$state/errors"; then refuse "the offsite store has reached a cap; $raise_cap: $reason"; fi
    case "${HAOP_ENDPOINT:-} $reason" in
        *.backblazeb2.com*Forbidden*) refuse "the offsite store refuses the key, or has reached a cap; if so, $raise_cap: $reason" ;;
    esac
    case $reason in
        *InvalidAccessKeyId* | *SignatureDoesNotMatch* | *AccessDenied* | *Forbidden*)
            refuse "the offsite store refuses the key; check OFFSITE_KEY_ID, OFFSITE_KEY and the key's rights${store_time:+ to list and read versions}: $reason" ;;
        *'unable to authenticate'*) refuse "the offsite store refuses the key; check the user's name and OFFSITE_KEY: $reason" ;;
    esac
    refuse "the offsite store cannot be read${store_time:+ as of $store_time, which needs a bucket with versions}: $reason"
}

earlier_versions_hint() {
    if [ "${HAOP_SFTP:-}" ]; then
        echo 'If the server keeps snapshots, bring back one from before the damage'
    else
        echo 'If the bucket keeps versions, name a time before the damage: --store-as-of TIME'
    fi
}

require_empty_store() {  # after a listing without any object: the password or the bucket's name may be wrong instead
    status=0
    rclone lsf --files-only --max-depth 2 --exclude '/haop-probe-*' "store:$HAOP_STORE/" </dev/null >"$state/raw" 2>"$state/errors" || status=$?
    if [ "$status" -eq 3 ]; then
        if [ -z "${HAOP_SFTP:-}" ]; then refuse "the bucket ${HAOP_STORE%%/*} does not exist: check its name, the region, and that the endpoint has no path"; fi
    elif [ "$status" -ne 0 ]; then
        refuse_unreadable
    elif grep -qE '^[0-9a-v]{26}' "$state/raw"; then
        refuse "OFFSITE_PASSWORD is wrong: it decrypts none of the objects in $HAOP_STORE"
    elif inner=$(sed -nE 's|^([A-Za-z0-9._-]+)/[0-9a-v]{26}.*|\1|p' "$state/raw" | sort -u | head -n 5 | grep .); then
        refuse "$HAOP_STORE has no backups itself: add one of its folders to the URL ($(echo "$inner" | xargs))"
    elif [ -s "$state/raw" ]; then
        refuse "$HAOP_STORE has other files, and no backups: check the path of the store"
    fi
}

# Writes $state/objects, a line for each file: its name, the object that has it, its size, and when it was stored (UTC). The
# object is the highest revision; if all were deleted, the newest version, whose name has its time. For a partial segment it is a
# batch of the journal, whose pieces are listed in $state/pieces.
find_objects() {
    export RCLONE_CONFIG_STORE_VERSIONS=true
    if [ "${HAOP_SFTP:-}${store_time:-}" ] || ! list_everything >"$state/all" 2>"$state/errors"; then  # not every store or key allows it
        unset RCLONE_CONFIG_STORE_VERSIONS
        list_everything >"$state/all" 2>"$state/errors" || list_without_later_objects || refuse_unreadable
    fi
    grep -aE '^[A-Za-z0-9][A-Za-z0-9._/~-]* -?[0-9]+ ' "$state/all" >"$state/decrypted" || [ "${stored_before:-}" ] || require_empty_store
    choose_objects <"$state/decrypted" | sort | with_partial_segments | sort >"$state/objects"
    listed_at=$(date +%s)
}

# A restore fetches just after it has listed the store, and each request of a listing costs a start of rclone and a login.
keep_listing() {
    if [ "${store_time:-}" ] || [ ! -d "${kept_listing%/*}" ]; then return; fi
    echo "$listed_at ${RCLONE_CONFIG_STORE_VERSIONS:--} $HAOP_STORE" >"$state/about"
    {
        tar -cf "$kept_listing.$$" -C "$state" about decrypted objects pieces &&
            mv "$kept_listing.$$" "$kept_listing" && ln -f "$kept_listing" "$kept_listing.configuration"
    } 2>/dev/null || true
}

# In place of find_objects, once for each file. Fails unless `list` has listed this store in the last ten seconds.
take_listing() {  # a file of keep_listing
    if [ "${store_time:-}" ] || ! tar -xf "$1" -C "$state" 2>/dev/null; then return 1; fi
    rm -f "$1"
    read -r listed_at versions listed_store <"$state/about"
    age=$(($(date +%s) - listed_at))
    if [ "$listed_store" != "$HAOP_STORE" ] || [ "$age" -lt 0 ] || [ "$age" -gt 10 ]; then return 1; fi
    if [ "$versions" = true ]; then export RCLONE_CONFIG_STORE_VERSIONS=true; fi
}

# A store without versions may forbid overwrites instead. An intruder can then only add objects, such as empty revisions.
list_without_later_objects() {
    if [ -z "${store_time:-}" ] || ! grep -q NotImplemented "$state/errors"; then return 1; fi
    unset RCLONE_CONFIG_STORE_VERSION_AT
    stored_before=$store_time
    list_everything >"$state/all" 2>"$state/errors"
}

list_everything() {  # the journals first: a cluster that still runs uploads a segment before the pieces of the next one
    list_lines >"$state/lines" &
    list_journal original || { wait "$!"; return 1; }
    wait "$!" || return 1
    while read -r name; do
        if [ "$name" != original ]; then list_journal "$name" || return 1; fi
    done <"$state/lines"
    list_objects --recursive --exclude 'journal/**' closed:
}

list_journal() {  # a line's name
    use_line "$1"
    list_newest_batch "$here" >"$state/journal" && sed "s|^|${here#closed:}journal/|" "$state/journal"
}

choose_objects() {
    awk -v unfinished="$unfinished\$" '
        $1 ~ /[.][.]/ || $1 ~ unfinished { next }
        {
            name = $1
            rank = (sub(/-v[0-9]+-[0-9]+-[0-9]+-[0-9]+-[0-9]+/, "", name) ? $3 $4 : "~") name " " $1
            is_revision = sub(/~[0-9]+$/, "", name)
            if (rank <= best[name]) next
            best[name] = rank
            if (is_revision && $2 == 0 && name ~ /(wal|backups)\//) delete found[name]; else found[name] = $1 " " $2 " " $3 "T" $4
        }
        END {
            # WAL that was deleted because it was abandoned is in abandoned/, and may be longer there.
            for (name in found) { key = name; if (sub(/abandoned\/[0-9T]*Z\//, "wal/", key)) { sub(/[.].*/, "", key); aside[key] = 1 } }
            for (name in found) { key = name; sub(/[.].*/, "", key); if (best[name] ~ /^~/ || !(key in aside)) print name, found[name] }
        }'
}

with_partial_segments() {  # replaces the entries of each journal by the segment of its last pieces
    awk -v list="$state/pieces" '
        BEGIN { printf "" >list }
        !(at = index($1, "journal/")) { found[$1] = $0; stored[$1] = $4; next }
        split(substr($1, at), field, "-") == 6 {
            batch = substr($1, 1, at + 18); name = substr($1, 1, at - 1) "wal/" field[5] ".partial.gz"
            if (field[6] == "0.gz" || name != segment[batch]) { pieces[batch] = ""; bytes[batch] = 0 }
            segment[batch] = name; pieces[batch] = pieces[batch] $0 "\n"; bytes[batch] += $3; latest[batch] = $4
        }
        END {
            for (batch in segment) {
                name = segment[batch]
                if (latest[batch] >= stored[name]) found[name] = name " " batch " " bytes[batch] " " latest[batch]
                printf "%s", pieces[batch] >list
            }
            for (name in found) print found[name]
        }'
}

# Copies the lines of $state/objects on its input. With a second argument, a missing object is no error, and creates that file.
download() {  # a folder, in which the files get their names
    awk -v list="$state/pieces" '
        $2 ~ /\/$/ { while ((getline piece <list) > 0) if (index(piece, $2) == 1) print piece; close(list) }
        { print }' >"$state/wanted"
    awk '$2 !~ /\/$/ { print $2 }' "$state/wanted" >"$state/sources"
    mkdir -p "$1"
    if [ ! -s "$state/sources" ]; then return; fi
    rclone copy closed: "$1" --files-from-raw "$state/sources" </dev/null 2>"$state/errors" || refuse_unreadable
    if [ "$shared_archive" ] && [ ! -s "$shared_archive" ]; then rm -f "$shared_archive"; fi  # the store has not given it
    if [ "$is_kept" ]; then  # a cluster that still runs may have replaced or pruned objects since that listing
        while read -r object; do if [ ! -f "$1/$object" ]; then vanished=yes; fi; done <"$state/sources"
        if [ "$vanished" ]; then return; fi
    fi
    while read -r name object _; do
        if [ -d "$1/$object" ]; then
            join_pieces "$1/$object" "$1/$name" || refuse "the pieces of $name cannot be joined"
            rm -r "${1:?}/${object%/*/}"
            continue
        elif [ ! -f "$1/$object" ]; then
            case $name in *.partial.gz) continue ;; esac  # see fetch
            if [ "${2:-}" ]; then : >"$2"; continue; fi
            refuse "the offsite store lists $object, and does not give it"
        fi
        if [ "$name" != "$object" ]; then mv "$1/$object" "$1/$name"; fi
        case $name in *.history.gz) gunzip -f "$1/$name" ;; esac
    done <"$state/wanted"
}

download_unless_damaged() {  # as download; creates $state/damaged instead of refusing objects that were overwritten
    rm -f "$state/damaged"
    if (download "$@") 2>"$state/refusal"; then return; fi
    if has_met_damage "$state/errors"; then mv "$state/refusal" "$state/damaged"; return; fi
    cat "$state/refusal" >&2
    exit 78
}

small="(^|/)(writer|$metadata)\$|[.](info|keep|left|history[.]gz)\$"

objects_of_line() {  # a line's name: prints its entries of $state/objects. Sets prefix
    if [ "$1" = original ]; then prefix=; else prefix=lines/$1/; fi
    awk -v prefix="$prefix" 'prefix ? index($1, prefix) == 1 : $1 !~ /^lines\//' "$state/objects"
}

list() {  # prints each line in the format of `backup.sh state`, after: line NAME BORN ALIVE, and words that describe it
    describe_lines "$state/pruned" >"$state/described"
    if [ -f "$state/pruned" ]; then describe_lines '' >"$state/described"; fi  # the service has deleted a file since it was listed
    # A cluster that was restored from earlier versions begins a newer line, which has to be readable beside the damaged ones.
    if [ -f "$state/damaged" ]; then
        cat "$state/damaged" >&2
        exit 78
    fi
    keep_listing
    cat "$state/described"
}

describe_lines() {  # the second argument of download
    rm -rf "$state/small"
    find_objects
    for each in original $(sed -n 's|^lines/\([^/]*\)/.*|\1|p' "$state/objects" | uniq); do
        objects_of_line "$each" >"$state/line"
        # An object that is too short to decrypt is listed as empty, and would count as missing.
        awk -v small="$small" '($1 ~ small && $1 !~ /README/) || ($3 <= 0 && $1 ~ /[.](gz|zst)$/)' "$state/line" |
            download_unless_damaged "$state/small" "$1"
        read -r _ born alive _ origin <<WRITER
$(sanitised_line 2>/dev/null <"$state/small/${prefix}writer" || true)
WRITER
        entry=$(sed -nE "s|^${prefix}journal/[0-9]+/[0-9]+-([0-9]+)-[0-9a-f]+-([a-z]+).*|\\1 \\2|p" "$state/decrypted" | tail -n 1)
        if [ -f "$state/damaged" ]; then origin="$origin damaged"; fi
        echo "line $each ${born:--} ${entry:-${alive:--}} $origin"
        print_catalogue "$state/small${prefix:+/${prefix%/}}"
        awk -v prefix="$prefix" '{ print "file", substr($1, length(prefix) + 1), $3, $4 }' "$state/line"
    done
}

# Copies from a line the metadata files, these backups, and the WAL from a segment on, with all of later timelines.
fetch() {  # line, the name of a segment, IDs
    each=$1 from=$2
    shift 2
    start_fetch
    # Before format 10, a cluster that still runs may have replaced a partial segment by the whole one meanwhile.
    for attempt in kept first second; do
        is_kept='' vanished=''
        if [ "$attempt" != kept ]; then find_objects; elif take_listing "$kept_listing"; then is_kept=yes; else continue; fi
        { missing_objects first " $* "; grep "^${prefix}system_identifier " "$state/objects" || true; } >"$state/missing"
        fetch_missing identifier
        if [ -z "$vanished" ] && grep -q "^${prefix}journal/" "$state/decrypted"; then break; fi
    done
}

fetch_shared() {  # the ID of a full backup, and the arguments of fetch
    shared_backup=$1
    shift
    trap 'kill "$ticker" 2>/dev/null || true; rm -rf "$state" "$repository"/.fetch.*' EXIT
    export RCLONE_INPLACE=true  # into the file of share_archive
    fetch "$@"
}

# Creates the empty archive, which only the repository's owner may read, and links it as .fetch.ID.zst for unpack_early. The
# link goes when the download has ended. Without hard links, the backup is unpacked afterwards.
share_archive() {
    read -r name object bytes _ <<ARCHIVE
$(grep -E "^${prefix}backups/$shared_backup/base[.]tar[.](zst|gz) " "$state/missing")
ARCHIVE
    if [ "${bytes:-0}" -le 0 ]; then return; fi
    shared_archive=$repository/.fetch/$object
    mkdir -p "${shared_archive%/*}"
    (set -C && : >"$shared_archive")
    if [ "$(id -u)" = 0 ]; then chown -h "$(stat -c %u:%g "$repository")" "$shared_archive"; fi
    ln -T "$shared_archive" "$repository/.fetch.$shared_backup.${name##*.}" 2>/dev/null || true
}

# Copies the files that `fetch` has skipped; deleted files only if they are younger than about twice the retention.
fetch_rest() {  # line, that segment
    each=$1 from=$2
    find_objects
    missing_objects rest >"$state/missing"
    fetch_missing
}

missing_objects() {  # first or rest, IDs with spaces: the lines of $state/objects for that part that the repository lacks
    objects_of_line "$each" >"$state/line"
    since=0
    if [ "$HAOP_KEEP" ]; then since=$(date -u -d "@$(($(date +%s) - 4 * HAOP_KEEP))" +%Y-%m-%dT%H:%M:%S 2>/dev/null || echo 0); fi
    awk -v prefix="$prefix" -v small="$small" -v from="$from" -v wanted="$1" -v ids="${2:-}" -v since="$since" '
        NR == FNR { stored[$1] = 1; next }
        { path = substr($1, length(prefix) + 1); count = split(path, part, "/"); name = part[count]; whole = $1 }
        path ~ small { if (wanted == "first" && name != "writer") print path, $0; next }
        count < 2 || part[1] == "configuration" || (sub(/[.]partial[.]gz$/, "", whole) && (whole ".gz" in stored || whole ".zst" in stored)) { next }
        part[1] == "backups" { first = index(ids, " " substr(part[2], 1, 16) " ") }
        part[1] != "backups" { first = substr(name, 9, 16) "" >= substr(from, 9) || substr(name, 1, 8) "" > substr(from, 1, 8) }
        wanted == "first" ? first : !first && ($2 !~ /-v[0-9]/ || $4 > since) { print path, $0 }
    ' "$state/line" "$state/line" | while read -r path rest; do if ! is_in_repository "$path"; then echo "$rest"; fi; done
}

fetch_missing() {  # with "identifier": also that of the top of the store
    needed=$(awk '{ sum += $3 } END { printf "%.0f", sum / 1024 }' "$state/missing")
    free=$(df -Pk "$repository" | awk 'NR == 2 { print $4 }')
    if [ "$needed" -gt "$free" ]; then refuse "that needs $((needed / 1024)) MiB in $repository, and its disk has $((free / 1024)) MiB"; fi
    rm -rf "$repository"/.fetch*
    if [ "$shared_backup" ]; then share_archive; fi
    download "$repository/.fetch" <"$state/missing"
    rm -f "$repository"/.fetch.*
    if [ "$vanished" ]; then return; fi
    is_kept=
    # The top of the store has the identifier of the first cluster. A line has its own since format 6.
    if [ "$prefix" ] && [ "${1:-}" ]; then grep '^system_identifier ' "$state/objects" | download_unless_damaged "$repository/.fetch"; fi
    if [ "$prefix" ] && [ -f "$repository/.fetch/system_identifier" ]; then
        mkdir -p "$repository/.fetch/$prefix"
        if [ -f "$repository/.fetch/${prefix}system_identifier" ]; then name=relatives; else name=system_identifier; fi
        mv "$repository/.fetch/system_identifier" "$repository/.fetch/$prefix$name"
    fi
    move_into_repository "$repository/.fetch${prefix:+/${prefix%/}}"
    rm -rf "$repository/.fetch"
}

start_fetch() {  # until the fetch is complete, no cluster may write to this repository
    if [ "$(cat "$repository/fetching" 2>/dev/null)" = "$each" ]; then return; fi
    discard
    (umask 022 && set -C && echo "$each" >"$repository/fetching")
}

is_in_repository() {  # a path of the repository, in any form
    plain=${1%.zst} plain=${plain%.gz}
    case $1 in
        *.partial.gz) return 1 ;;  # it may have grown
        backups/*.tar.gz | backups/*/*) plain=${1#backups/} && [ -d "$repository/backups/${plain%%[./]*}" ] ;;
        */*) [ -e "$repository/$plain" ] || [ -e "$repository/$plain.zst" ] || [ -e "$repository/$plain.gz" ] ;;
        *) return 1 ;;
    esac
}

move_into_repository() {  # a folder of downloads; each backup appears atomically
    mkdir -p "$1/backups" "$1/wal" "$1/abandoned"
    for archive in "$1"/backups/*.tar.gz; do
        if [ ! -f "$archive" ]; then continue; fi
        tar -C "$1/backups" -xzf "$archive" || true  # a restore detects missing files, and uses an older backup
        rm "$archive"
    done
    owner=$(stat -c %u:%g "$repository")
    if [ "$(id -u)" = 0 ]; then chown -Rh "$owner" "$repository/.fetch"; fi
    for folder in "$1/backups" "$1/wal" "$1/abandoned" "$1"/abandoned/*; do
        place=$repository/${folder#"$1"/}
        if [ -d "$folder" ] && [ ! -d "$place" ]; then mv "$folder" "$place"; fi
    done
    for file in "$1"/backups/* "$1"/wal/* "$1"/abandoned/*/* "$1"/*; do
        place=$repository/${file#"$1"/}
        if [ -e "$file" ] && [ ! -d "$place" ] && [ "${file##*/}" != lines ]; then mv -f "$file" "$place"; fi
    done
    flush "$repository"
}

discard() {
    if [ ! -f "$repository/fetching" ] && [ "$(find "$repository/wal" "$repository/backups" -type f 2>/dev/null | head -n 1)" ]; then
        refuse "$repository has backups or WAL: to restore from the offsite store, name an empty folder"
    fi
    cd "$repository"
    rm -rf backups wal abandoned points undone drilled tried unsound suspect periodic gaps damaged segment_size system_identifier version ended relatives README.txt .fetch* fetching
}

has_files() {  # prints a line if the store has restic's repository with the application's files
    list_store --exclude /deletion-test "store:$HAOP_STORE/haop-files/" 2>"$state/errors" || refuse_unreadable
}
