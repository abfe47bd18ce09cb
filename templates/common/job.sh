# --- A step that haop runs on a node's disk, and reads. It ends when its standard input closes.

bin=${HAOP_BINDIR:+$HAOP_BINDIR/}
work=$HAOP_VOLUME/upgrade
old=$work/old
new=$work/new
private=$(mktemp -d /tmp/haop.XXXXXX)  # a socket's path has at most 107 bytes
served='' also_served=''  # the data directories on which this step runs a server

progress() { echo "haop: $1" >&2; }

fail() {  # reason; a file with details, if any
    echo "problem $1"
    if [ -s "${2:-}" ]; then sed -n '/./s/^/detail /p' "$2" | tail -n 20; fi
    exit 1
}

# In a container this script stays root: the user postgres of the two images may have different numbers.
as_postgres() { if [ "$in_container" ]; then (become postgres "$@") 9>&-; else "$@" 9>&-; fi; }

own() { if [ "$in_container" ]; then chown -h postgres:postgres "$@"; fi; }

await_file() { until [ -e "$work/$1" ]; do sleep 0.02; done; }

begin_job() {  # "keep" or "delete": the work folder, afterwards
    afterwards=$1
    own "$private"
    cd "$private"
    exec 6<&0
    { cat <&6; kill 0; } >/dev/null 2>&1 &
    watcher=$!
    while sleep 3 >/dev/null 2>&1; do echo .; done &  # or Docker's client would time out
    pulse=$!
    trap 'exit 143' INT TERM PIPE
    trap end_job EXIT
}

end_job() {
    status=$?
    trap '' INT TERM PIPE
    kill "$pulse" "$watcher" 2>/dev/null || true
    for data in ${served:+"$served"} ${also_served:+"$also_served"}; do
        if [ -e "$data/postmaster.pid" ]; then kill -QUIT "$(head -n 1 "$data/postmaster.pid")" 2>/dev/null || true; fi
    done
    if [ "$status" -ne 0 ] || [ "$afterwards" = delete ]; then rm -rf "$work" 2>/dev/null || true; fi
    rm -rf "$private"
    exit "$status"
}
