#!/bin/sh
# Moves a data directory within one volume; files are renamed, not copied. After an interruption, run it again.
# PG_VERSION is moved first: without it no server starts there, and the image's entrypoint creates no new database in a
# folder that is not empty. BEFORE and AFTER are relative to /volume, "." is its root; NOTE is the file that stays
# there.
# haop puts templates/common/lib.sh before this script.
set -eu
cd /volume
moving=$AFTER.adopting
mkdir -p "$(dirname "$AFTER")"
if [ ! -s "$AFTER/PG_VERSION" ]; then
    if [ -s "$BEFORE/PG_VERSION" ]; then
        state=$(LC_ALL=C pg_controldata -D "$BEFORE" | sed -n 's/^Database cluster state: *//p')
        if [ "$state" != 'shut down' ] || [ -e "$BEFORE/postmaster.pid" ]; then
            echo "PostgreSQL was not shut down cleanly (state: ${state:-unknown})"
            exit 3
        fi
    elif [ ! -s "$moving/PG_VERSION" ]; then
        echo "no data directory in $BEFORE"
        exit 4
    fi
    if [ "$BEFORE" = . ]; then
        mkdir -p "$moving"
        chmod 700 "$moving"
        for entry in PG_VERSION * .[!.]*; do
            case $entry in "${AFTER%%/*}" | "${AFTER%%/*}".* | lost+found) continue ;; esac
            if [ -e "$entry" ]; then mv "$entry" "$moving/"; fi
        done
    elif [ ! -e "$moving" ]; then
        mv "$BEFORE" "$moving"
    fi
    if [ ! -e "$AFTER.adopted.conf" ]; then
        cp -p "$moving/postgresql.auto.conf" "$AFTER.adopted.conf.new"
        flush .
        mv "$AFTER.adopted.conf.new" "$AFTER.adopted.conf"
    fi
    : >"$moving/postgresql.auto.conf"
    chown --reference="$moving/PG_VERSION" "$moving" 2>/dev/null || chown postgres:postgres "$moving"
    mv "$moving" "$AFTER"
fi
if [ "$BEFORE" != . ]; then mkdir -p "$BEFORE"; fi
printf '%s\n' "haop moved the data directory to $AFTER in this volume; it now belongs to the cluster $CLUSTER." >"$BEFORE/$NOTE"
flush .
