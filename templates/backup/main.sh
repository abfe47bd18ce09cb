# --- The command.

# After a start as root, the files may still get their owner; the secrets come last.
while [ -z "${HAOP_PLACE:-}" ] && [ ! -f "$HAOP_SECRETS/passfile" ]; do
    echo . >&2
    sleep 0.5
done

worker='' heir='' gentle='' confirmed=''
action=${1:-receive}
if [ "$#" -gt 0 ]; then shift; fi
case $action in
    receive | tend | health | keep | unkeep | drilled | point | undone | damaged | restored | fetch) "$action" "$@" ;;
    state | take | prune | scan | recover | try) alive; "$action" "$@" ;;
    discard-copy) alive; rm -rf "$HAOP_PLACE" "$HAOP_PLACE.parts" ;;
    verify) alive; yield_processors; verify "$@" ;;
    *) refuse "unknown command: $action" ;;
esac
