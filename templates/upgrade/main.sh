# --- The command.

begin_job keep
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
    readmit) readmit "$@" ;;
    *) fail "unknown command: $action" ;;
esac
