#!/bin/sh
# Undoes move.sh, however far that got. After an interruption, run it again. PG_VERSION is moved last: without it no
# server starts there.
# BEFORE and AFTER are relative to /volume; NOTE is the file that move.sh has left; SLOTS are the cluster's slots.
# haop puts templates/common/lib.sh before this script.
set -eu
cd /volume
moving=$AFTER.adopting

has_data() { grep -qsx '[0-9.]\{1,\}' "$1/PG_VERSION"; }  # node.sh puts a text under that name into the volume's root

if has_data "$BEFORE" && { has_data "$AFTER" || has_data "$moving"; }; then
    echo "it has two data directories: $BEFORE and $AFTER"
    exit 3
fi
if has_data "$AFTER"; then
    if [ -e "$AFTER.adopted.conf" ]; then  # else an earlier release has begun to move the files
        state=$(LC_ALL=C pg_controldata -D "$AFTER" | sed -n 's/^Database cluster state: *//p')
        if [ "$state" != 'shut down' ] || [ -e "$AFTER/standby.signal" ] || [ -e "$AFTER.fence" ]; then
            echo "db1 is not a primary that was shut down cleanly (state: ${state:-unknown})"
            exit 3
        fi
    fi
    for slot in $SLOTS; do rm -rf "$AFTER/pg_replslot/$slot"; done  # they would keep all WAL for ever
    mv "$AFTER" "$moving"
fi
if has_data "$moving"; then
    mkdir -p "$BEFORE"
    touch "$BEFORE/$NOTE"
    if [ -f pgdata ]; then rm pgdata; fi  # of node.sh
    for path in "$moving"/* "$moving"/.[!.]*; do
        if [ -e "$path" ] && [ "$path" != "$moving/PG_VERSION" ]; then mv "$path" "$BEFORE/"; fi
    done
    if [ -e "$AFTER.adopted.conf" ]; then cat "$AFTER.adopted.conf" >"$BEFORE/postgresql.auto.conf"; fi
    chown "$(stat -c %u:%g "$moving/PG_VERSION")" "$BEFORE"
    chmod 700 "$BEFORE"
    flush .
    mv "$moving/PG_VERSION" "$BEFORE/"
fi
if ! has_data "$BEFORE"; then
    echo "no data directory in $AFTER"
    exit 4
fi
for folder in "$moving" "$AFTER"; do if [ -d "$folder" ]; then rmdir "$folder"; fi; done
if ! has_data .; then rm -f PG_VERSION; fi
for suffix in adopted.conf adopted.conf.new fence.room fence.saved fence.why lock; do rm -f "$AFTER.$suffix"; done
rm -f "$BEFORE/$NOTE" "$(dirname "$AFTER")/restore.lock" haop.starts INCOMPLETE.txt
flush .
