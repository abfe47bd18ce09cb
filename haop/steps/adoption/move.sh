#!/bin/sh
# Moves a data directory within one volume; files are renamed, not copied. After an interruption at any line, run it
# again, or run move_back.sh. The old folder is never missing or empty, so the image creates no new database there; and
# PG_VERSION leaves it first, so that no server starts on a part of the files.
# BEFORE and AFTER are relative to /volume, "." is its root; NOTE is the file that stays in BEFORE.
# haop puts templates/common/lib.sh before this script.
set -eu
cd /volume
moving=$AFTER.adopting

has_data() { grep -qsx '[0-9.]\{1,\}' "$1/PG_VERSION"; }  # node.sh puts a text under that name into the volume's root

save_settings() {  # data directory; PostgreSQL does not need this file
    if [ -e "$1/postgresql.auto.conf" ]; then cp -p "$1/postgresql.auto.conf" "$AFTER.adopted.conf.new"; else : >"$AFTER.adopted.conf.new"; fi
    flush .
    mv "$AFTER.adopted.conf.new" "$AFTER.adopted.conf"
}

write_note() {
    mkdir -p "$BEFORE"
    printf '%s\n' "haop moved the data directory to $AFTER in this volume; it belongs to the cluster $CLUSTER." >"$BEFORE/$NOTE"
}

if has_data "$AFTER"; then write_note; flush .; exit; fi
if has_data "$BEFORE"; then
    state=$(LC_ALL=C pg_controldata -D "$BEFORE" | sed -n 's/^Database cluster state: *//p')
    if [ "$state" != 'shut down' ] || [ -e "$BEFORE/postmaster.pid" ]; then
        echo "PostgreSQL was not shut down cleanly (state: ${state:-unknown})"
        exit 3
    fi
    mkdir -p "$moving"
    save_settings "$BEFORE"
    write_note
    flush .
    mv "$BEFORE/PG_VERSION" "$moving/"
    flush .
elif has_data "$moving"; then
    write_note
else
    echo "no data directory in $BEFORE"
    exit 4
fi
for path in "$BEFORE"/* "$BEFORE"/.[!.]*; do
    case $path in "$BEFORE/$NOTE" | "$BEFORE/PG_VERSION" | "./${AFTER%%/*}" | "./${AFTER%%/*}".* | ./lost+found) continue ;; esac
    if [ -e "$path" ]; then mv "$path" "$moving/"; fi
done
if [ ! -e "$AFTER.adopted.conf" ]; then save_settings "$moving"; fi  # an earlier release saved them only here
: >"$moving/postgresql.auto.conf"
chown "$(stat -c %u:%g "$moving/PG_VERSION")" "$moving" "$moving/postgresql.auto.conf"
chmod 700 "$moving"
flush .
mv "$moving" "$AFTER"
flush .
