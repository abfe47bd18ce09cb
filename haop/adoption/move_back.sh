#!/bin/sh
# Undoes move.sh. After an interruption, run it again. PG_VERSION is moved last: without it no server starts there.
# BEFORE and AFTER are relative to /volume; NOTE is the file that move.sh has left; SLOTS are the cluster's slots.
# haop puts templates/common/lib.sh before this script.
set -eu
cd /volume
if [ -s "$AFTER/PG_VERSION" ] && [ -e "$AFTER.adopted.conf" ]; then
    state=$(LC_ALL=C pg_controldata -D "$AFTER" | sed -n 's/^Database cluster state: *//p')
    if [ "$state" != 'shut down' ] || [ -e "$AFTER/standby.signal" ] || [ -e "$AFTER.fence" ]; then
        echo "db1 is not a primary that was shut down cleanly (state: ${state:-unknown})"
        exit 3
    fi
    for slot in $SLOTS; do rm -rf "$AFTER/pg_replslot/$slot"; done  # they would keep all WAL for ever
    rm -f "$AFTER.lock" "$AFTER.fence.room" "$AFTER.fence.why" "$AFTER.fence.saved" "$(dirname "$AFTER")/restore.lock"
    mv "$AFTER.adopted.conf" "$AFTER/postgresql.auto.conf"
fi
if [ -s "$AFTER/PG_VERSION" ]; then
    for path in "$AFTER"/* "$AFTER"/.[!.]*; do
        if [ -e "$path" ] && [ "$path" != "$AFTER/PG_VERSION" ]; then mv "$path" "$BEFORE/"; fi
    done
    chown "$(stat -c %u:%g "$AFTER/PG_VERSION")" "$BEFORE"
    chmod 700 "$BEFORE"
    flush .
    mv "$AFTER/PG_VERSION" "$BEFORE/"
fi
if [ ! -s "$BEFORE/PG_VERSION" ]; then
    echo "no data directory in $AFTER"
    exit 4
fi
if [ -d "$AFTER" ]; then rmdir "$AFTER"; fi
rm -f "$BEFORE/$NOTE"
flush .
