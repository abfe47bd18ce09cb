#!/bin/sh
# Replaces the data directory of a protected container. It runs as root, and each step may be repeated after a kill.
# DATA is the data directory, WORK the name of a folder in it, /other a volume of haop.
#
# The data directory may be a mount point, so its entries are renamed one by one. Meanwhile it always has PG_VERSION, so
# that the image runs no initdb; and postgresql.auto.conf has a line with which PostgreSQL refuses to start.
# haop puts templates/common/lib.sh before this script.
set -eu
while sleep 5; do echo .; done >&2 &  # the caller takes a long silence for a hung Docker
mkdir -p "$DATA"
cd "$DATA"
new=$WORK/new old=$WORK/old settings=postgresql.auto.conf
blocker='haop_restore_is_unfinished__run_haop_up = on'

require_room() {  # for a copy of a folder, in another folder; the reserve is that of disk_space in backup.sh
    df -Pk "$2" | awk -v needed="$(du -sk "$1" | cut -f 1)" 'NR == 2 && needed + ($2 < 20971520 ? $2 / 10 : 2097152) > $4 {
        printf "problem it needs %.0f MiB and a reserve, and the disk has %.0f MiB\n", needed / 1024, $4 / 1024
        exit 1
    }'
}

entries() {  # a folder: the names that are renamed in any order
    find "$1" -mindepth 1 -maxdepth 1 ! -name PG_VERSION ! -name "$settings" ! -name 'pgsql_tmp_haop_*' ! -name lost+found |
        sed 's|.*/||'
}

work_folders() { find . -maxdepth 1 -name 'pgsql_tmp_haop_*' | sed 's|.*/||'; }

identifier() { od -An -tx1 -N 8 "$1/global/pg_control" 2>/dev/null || true; }

# Moves the restored files into the work folder while the server runs; each on its own, so that they need their space once.
# Prints "linked" if the present WAL is outside the data directory.
fill() {  # the server's user; "yes" if the present configuration files may stay
    restored=/other/data.restored
    rm "$restored/restored"  # only a complete restore has it
    if [ "$(stat -c %d .)" != "$(stat -c %d /other)" ]; then require_room "$restored" .; fi
    mkdir -p "$new" "$old"
    (cd "$restored" && find . -type d | while IFS= read -r folder; do
        mkdir -p "$DATA/$new/$folder" && chmod "$(stat -c %a "$folder")" "$DATA/$new/$folder" || exit 1
        find "$folder" -maxdepth 1 ! -type d -exec sh -c 'mv "$@" "$0"' "$DATA/$new/$folder" {} + || exit 1
    done)
    if [ "$2" ] && [ "$(identifier .)" = "$(identifier "$new")" ]; then
        for name in *.conf *.d *.crt *.key *.pem; do
            if [ -e "$name" ]; then rm -rf "${new:?}/$name" && cp -a "./$name" "$new/"; fi
        done
    fi
    admit_clients "$new/pg_hba.conf"
    sed -i "/^$blocker\$/d" "$new/$settings"  # of an earlier swap, whose record was lost
    if [ -L pg_wal ]; then echo linked; fi
    chown -hR "$(stat -c %u:%g PG_VERSION 2>/dev/null || echo "$1")" "$WORK"
    flush .
}

# In a former cluster, an upgrade or a dump has made a data directory whose own files admit no client; see move_back.sh.
admit_clients() {  # pg_hba.conf
    if ! rejects_all "$1"; then return; fi
    echo "listen_addresses = '*'" >>"$new/postgresql.conf"
    for name in "$1" "$new/pg_ident.conf"; do
        if [ -s "$name.adopted" ]; then mv "$name.adopted" "$name"; fi
    done
    if rejects_all "$1"; then
        printf '%s\n' 'local all all trust' 'host all all 127.0.0.1/32 trust' 'host all all ::1/128 trust' \
            'local replication all trust' 'host all all all scram-sha-256' >"$1"
    fi
}

rejects_all() { grep -qs '^local.*reject$' "$1" && ! grep -Eqv '^#|^$|reject$' "$1"; }  # pg_hba.conf

# A running server goes on, but none starts after this. Prints "blocked", unless the swap is over.
block() {
    if [ ! -f "$new/$settings" ]; then return; fi
    if ! grep -qsxF "$blocker" "$settings"; then
        for name in PG_VERSION "$settings"; do
            if [ -f "$name" ]; then cp -p "$name" "$old/"; fi
        done
        cp -p "$new/$settings" "$WORK/next"
        { cat "$settings" 2>/dev/null || true; printf '\n%s\n' "$blocker"; } >"$WORK/next"
        flush .
        mv "$WORK/next" "$settings"
    fi
    if [ ! -s PG_VERSION ]; then cp -p "$new/PG_VERSION" .; fi
    flush .
    echo blocked
}

swap() {  # the container has been stopped since `block`
    grep -qxF "$blocker" "$settings"
    if [ ! -d "$WORK/emptied" ]; then
        entries . | while IFS= read -r name; do
            if [ ! -e "$old/$name" ]; then mv "./$name" "$old/"; fi  # else a start has made that mount point again
        done
        flush .
        mkdir "$WORK/emptied"
        chown "$(stat -c %u:%g "$new")" . "$WORK/emptied"
        chmod "$(stat -c %a "$new")" .
        flush .
    fi
    entries "$new" | while IFS= read -r name; do mv "$new/$name" .; done
    if [ -f "$new/PG_VERSION" ]; then mv "$new/PG_VERSION" .; fi
    flush .
    mv "$new/$settings" .
    flush .
}

# Moves the old data to /other, after the server has started. Prints "kept" if there were any.
keep() {
    if [ -d "$old" ] && [ "$(entries "$old")" ]; then
        find /other -mindepth 1 -maxdepth 1 -exec rm -rf {} +
        require_room "$old" /other
        cp -a "$old/." /other/ || { echo 'problem they cannot be copied'; exit 1; }
        chmod 700 /other
        flush /other
        mv "$old" "$WORK/copied"
        flush .
    fi
    if [ "$(entries /other)" ]; then echo kept; fi
    rm -rf "$WORK"
}

# Gives up, and prints "unblocked" if it had come that far. After the first rename it only prints "begun".
cancel() {
    if [ -d "$WORK/emptied" ] || { [ -d "$old" ] && [ "$(entries "$old")" ]; }; then
        echo begun
        return
    fi
    rm -rf "$new"  # first: the disk may be full
    if grep -qsxF "$blocker" "$settings"; then
        if [ -d "$old" ] && [ ! -f "$old/PG_VERSION" ]; then rm -f PG_VERSION; fi
        if [ -d "$old" ] && [ ! -f "$old/$settings" ]; then rm "$settings"; else sed -i "/^$blocker\$/d" "$settings"; fi
        flush .
        echo unblocked
    fi
    rm -rf "$WORK"
}

"$@"
