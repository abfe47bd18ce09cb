#!/bin/sh
# Undoes move.sh, however far that got. After an interruption, run it again. PG_VERSION is moved last: without it no
# server starts there.
# BEFORE and AFTER are relative to /volume; NOTE is the file that move.sh has left; SLOTS are the cluster's slots.
# ADOPTED_BEFORE and ADOPTED_AFTER are the folders of move.sh, which an upgrade may have changed. /settings.conf has the
# settings of haop.toml.
# haop puts templates/common/lib.sh before this script.
set -eu
cd /volume
moving=$AFTER.adopting

has_data() { grep -qsx '[0-9.]\{1,\}' "$1/PG_VERSION"; }  # node.sh puts a text under that name into the volume's root

rejects_all() { grep -qs '^local.*reject$' "$1" && ! grep -Eqv '^#|^$|reject$' "$1"; }  # pg_hba.conf

# An upgrade or a dump has made this directory with initdb, so it lacks the container's settings, and admits no client.
is_new() { rejects_all "$AFTER/pg_hba.conf"; }

# The saved settings may not suit this version; haop.toml has those that do. pg_hba.conf comes last, for is_new.
configure_new() {
    if [ -e "$ADOPTED_AFTER.adopted.conf" ]; then mv "$ADOPTED_AFTER.adopted.conf" "$AFTER/postgresql.auto.conf.adopted"; fi
    : >"$AFTER/postgresql.auto.conf"
    cat /settings.conf >>"$AFTER/postgresql.conf"
    if [ -e "$AFTER/pg_ident.conf.adopted" ]; then mv "$AFTER/pg_ident.conf.adopted" "$AFTER/pg_ident.conf"; fi
    rules=$AFTER/pg_hba.conf.adopted
    if [ ! -s "$rules" ] || rejects_all "$rules"; then
        printf '%s\n' 'local all all trust' 'host all all 127.0.0.1/32 trust' 'host all all ::1/128 trust' \
            'local replication all trust' 'host all all all scram-sha-256' >"$rules"
    fi
    chown "$(stat -c %u:%g "$AFTER/PG_VERSION")" "$rules"
    flush .
    mv "$rules" "$AFTER/pg_hba.conf"
}

# A volume that was lost and filled again lacks the saved settings. With the node's own, commits may wait for a standby.
was_refilled() { [ -e haop.starts ] && [ -e "$AFTER/global/pg_control" ] && [ ! -e "$AFTER.adopted.conf" ] && ! is_new; }

if has_data "$BEFORE" && { has_data "$AFTER" || has_data "$moving"; }; then
    echo "it has two data directories: $BEFORE and $AFTER"
    exit 3
fi
if has_data "$AFTER"; then
    if [ -e "$AFTER.adopted.conf" ] || is_new || was_refilled; then  # else an earlier release has begun to move the files
        state=$(LC_ALL=C pg_controldata -D "$AFTER" | sed -n 's/^Database cluster state: *//p')
        if [ "$state" != 'shut down' ] || [ -e "$AFTER/standby.signal" ] || [ -e "$AFTER.fence" ]; then
            echo "db1 is not a primary that was shut down cleanly (state: ${state:-unknown})"
            exit 3
        fi
    fi
    if was_refilled; then
        cat /settings.conf >>"$AFTER/postgresql.conf"
        : >"$AFTER.adopted.conf"
    fi
    if is_new; then configure_new; fi
    for slot in $SLOTS; do rm -rf "$AFTER/pg_replslot/$slot"; done  # they would keep all WAL for ever
    mv "$AFTER" "$moving"
fi
if has_data "$moving"; then
    if [ -f pgdata ]; then rm pgdata; fi  # of node.sh
    mkdir -p "$BEFORE"
    touch "$BEFORE/$NOTE"
    if grep -qs "^include '/ .*haop adopt" "$ADOPTED_BEFORE/postgresql.conf" && ! has_data "$ADOPTED_BEFORE"; then
        rm -f "$ADOPTED_BEFORE/PG_VERSION" "$ADOPTED_BEFORE/postgresql.conf"  # of node.sh, too
    fi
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
for suffix in adopted.conf adopted.conf.new fence.room fence.saved fence.why lock; do rm -f "$AFTER.$suffix" "$ADOPTED_AFTER.$suffix"; done
rm -f "$BEFORE/$NOTE" "$ADOPTED_BEFORE/$NOTE" "$NOTE" haop.settings.conf
rm -f "$(dirname "$AFTER")/restore.lock" upgrade.lock haop.starts INCOMPLETE.txt
flush .
