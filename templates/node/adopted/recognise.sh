# --- Whether the volume has the files that its node has left there.

has_data() { grep -qsx '[0-9.]\{1,\}' "$1/PG_VERSION"; }

read_known() {
    starts=0 inode='' former=''
    if [ -s "$known" ]; then { read -r starts; read -r inode; read -r former; } <"$known" || true; fi
}

inode_of_count() {  # nothing where inodes may change by themselves, as on NFS or in Docker Desktop's shared folders
    case $(stat -f -c %T "$place") in ext* | xfs | btrfs | zfs | f2fs | tmpfs) stat -c '%i %W' "$count" ;; esac
}

has_other_count() {
    if [ ! -s "$count" ]; then has_data "$data"; return; fi  # an empty volume gets a clone
    if [ "$(cat "$count")" -lt "$starts" ]; then return; fi
    if [ "$(cat "$count")" -gt "$starts" ] || [ -z "$inode" ] || [ "$inode" = "$(inode_of_count)" ]; then return 1; fi
    has_data "$data" && ! pg_controldata -D "$data" | grep -q '^Database cluster state: *shut down'
}

is_put_back() {
    if [ "$(cat "$data.fence" 2>/dev/null)" = put-back ]; then return; fi
    if [ "$starts" = 0 ]; then return 1; fi
    if [ "$former" ] && has_data "$former"; then return; fi  # a copy from before the adoption
    has_other_count
}

replace_file() {  # path, text: atomically, and on the disk when it returns
    printf '%s\n' "$2" >"$1.new" && sync "$1.new" && mv "$1.new" "$1" && sync "${1%/*}"
}

# The note marks the former data directory. A major upgrade may have changed the mount point since it was recorded.
find_former() {
    if [ "$former" ] && [ -d "$former" ]; then return; fi
    found=$(find "$place" -maxdepth 3 -path "$data*" -prune -o -name "$note" -print | head -n 1)
    if [ "$found" ]; then former=${found%/*}; fi
    case $former in "$place" | "$place"/*) ;; *) former='' ;; esac
}

# In this order, so that after a crash or on a full disk the volume never has the lower number.
count_start() {
    if [ "$starts" = 0 ] && ! has_data "$data"; then return; fi  # the adoption is still moving the files: write nothing there
    starts=$((starts + 1))
    if [ -s "$count" ] && [ "$(cat "$count")" -ge "$starts" ]; then starts=$(($(cat "$count") + 1)); fi
    find_former
    if replace_file "$count" "$starts"; then
        replace_file "$known" "$(printf '%s\n' "$starts" "$(inode_of_count)" "$former")" || true
    fi
}

# Without haop's lines, a new Compose file may look for its data elsewhere in this volume, and create an empty database
# there. From version 18 on the image refuses that if it finds PG_VERSION in the root; pgdata is the usual PGDATA.
prevent_initdb() {
    for file in "$place/PG_VERSION" "$place/pgdata"; do
        if [ "$former" ] && [ ! -e "$file" ]; then echo "no data here: see $note, or run haop status" >"$file" || true; fi
    done
}

# A service that starts without haop's lines logs only what PostgreSQL says, such as the name of a file that it misses.
explain_failed_start() {
    if [ -z "$service" ] || [ -z "$former" ] || has_data "$former" || [ -e "$former/postgresql.conf" ]; then return; fi
    echo "no data here: see $note, or run haop status" >"$former/PG_VERSION" &&
        echo "include '/ this service was started without the lines of haop; run: haop adopt $service'" >"$former/postgresql.conf"
}

examine() {
    if ! is_put_back; then return; fi
    mkdir -p "${data%/*}"
    replace_file "$data.fence" put-back
    echo put-back
}

doubt() {
    if [ -e "$place/INCOMPLETE.txt" ]; then head -n 1 "$place/INCOMPLETE.txt"
    elif [ -e "$data.fence" ]; then echo "another node had replaced $HAOP_NODE, or was about to"
    elif [ -e "$data/standby.signal" ]; then echo "$HAOP_NODE was a standby, which has every commit only if it was streaming when the cluster was stopped"
    elif [ -e "$data/postmaster.pid" ]; then echo "$HAOP_NODE was not shut down; a copy from while it ran may also be corrupt"
    fi
}

stop() { is_put_back || count_start; }

start() {
    if is_put_back; then
        examine >/dev/null
        log_line FATAL "refuse: other files were put into this volume; go on from them: haop adopt --use-files; or: haop adopt --discard-files"
        exit 78
    fi
    count_start
    write_note || true  # a full disk must not prevent the start
    prevent_initdb
    explain_failed_start || true
    rm -f "$place/INCOMPLETE.txt"
}
