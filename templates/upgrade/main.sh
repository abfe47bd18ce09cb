# --- The command.

clean_up() {
    status=$?
    trap '' INT TERM PIPE
    kill "$pulse" "$watcher" 2>/dev/null || true
    for data in ${served:+"$served"} ${also_served:+"$also_served"}; do
        if [ -e "$data/postmaster.pid" ]; then kill -QUIT "$(head -n 1 "$data/postmaster.pid")" 2>/dev/null || true; fi
    done
    if [ "$status" -ne 0 ]; then rm -rf "$work" 2>/dev/null || true; fi
    rm -rf "$private"
    exit "$status"
}

own "$private"
cd "$private"
exec 6<&0
{ cat <&6; kill 0; } >/dev/null 2>&1 &  # the input closes when the command that started this has ended
watcher=$!
while sleep 3 >/dev/null 2>&1; do echo .; done &  # or Docker's client would time out
pulse=$!
trap 'exit 143' INT TERM PIPE
trap clean_up EXIT

action=$1
shift
# The steps of a haop that was killed may still be ending.
exec 9>>"$HAOP_VOLUME/upgrade.lock"
if command -v flock >/dev/null; then
    case $action in clone | convert) flock -s 9 ;; *) flock 9 ;; esac
fi
case $action in
    begin | prepare | clone | convert | discard) "$action" "$@" ;;
    set-aside) set_aside; flush "$HAOP_VOLUME" ;;
    find) find_data ;;
    put-back) put_back ;;
    *) fail "unknown command: $action" ;;
esac
