# --- The fence marker and the seal of fenced data.

write_marker() {  # text: replaces the fence marker atomically
    if ! { printf '%s\n' "$1" >"$fence.new" && mv "$fence.new" "$fence"; }; then
        rm -f "$fence.new"
        refuse "cannot write the fence marker $fence"
    fi
    flush "$fence"
}

# Removes the seal of fenced data: a line in the settings that stops PostgreSQL from starting, and a file that explains
# it.
unseal() {
    if grep -q "^include 'FENCED by haop" "$PGDATA/postgresql.auto.conf" 2>/dev/null; then
        sed "/^include 'FENCED by haop/d" "$PGDATA/postgresql.auto.conf" >"$PGDATA/postgresql.auto.conf.new"
        mv "$PGDATA/postgresql.auto.conf.new" "$PGDATA/postgresql.auto.conf"
    fi
    rm -f "$PGDATA/$sealed"
}

lift_seal() {  # for a server that only recovers; until reseal
    seal=$(grep "^include 'FENCED by haop" "$PGDATA/postgresql.auto.conf" 2>/dev/null || true)
    unseal
}

reseal() {
    if [ "$seal" ] && ! grep -q "^include 'FENCED by haop" "$PGDATA/postgresql.auto.conf"; then
        printf '%s\n' "$seal" >>"$PGDATA/postgresql.auto.conf"
        echo "haop rebuild $HAOP_NODE" >"$PGDATA/$sealed"
    fi
}

mark_stranded() {  # reason: marks the node, so that only a rebuild can make it a standby
    why="cannot follow $primary on timeline $primary_timeline: $1; a fresh clone is needed: haop rebuild $HAOP_NODE"
    write_marker stranded
    printf '%s\n' "$why" >"$fence.why" || true  # Docker may restart this script again and again
    reseal
    refuse "$why"
}

# Sets marker, the text of the fence marker. Refuses to start if the marker forbids it.
read_marker() {
    marker=$(cat "$fence" 2>/dev/null || true)
    case $marker in
        fenced) refuse "fenced: another node was promoted; make this node a standby: haop rejoin $HAOP_NODE" ;;
        rewinding) refuse "an interrupted pg_rewind left $PGDATA unusable: haop rebuild $HAOP_NODE" ;;
        damaged) refuse "fenced: another node was promoted, and the WAL here is damaged; a fresh clone is needed: haop rebuild $HAOP_NODE" ;;
        stranded)
            # A full disk cuts the reason short, and so leaves no newline at its end.
            if [ -s "$fence.why" ] && [ -z "$(tail -c 1 "$fence.why")" ]; then refuse "$(cat "$fence.why")"; fi
            refuse "its data can neither follow nor be rewound: haop rebuild $HAOP_NODE" ;;
        rejoin | reinstate | restored | rebuild | 'rebuild '*) ;;
        *) if [ -e "$fence" ]; then refuse "fenced: $fence has an unknown text; make this node a standby: haop rejoin $HAOP_NODE"; fi ;;
    esac
}
