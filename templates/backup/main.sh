# --- The command.

# After a start as root, chown may still be running; the secrets are copied last.
while [ -z "${HAOP_PLACE:-}" ] && [ ! -f "$HAOP_SECRETS/passfile" ]; do
    echo . >&2
    sleep 0.5
done

worker='' heir='' gentle='' confirmed=''
action=${1:-receive}
if [ "$#" -gt 0 ]; then shift; fi
case $action in
    receive | tend | health | keep | unkeep | drilled | unsound | point | undone | damaged | restored | fetch | wal_end | server) "$action" "$@" ;;
    state | take | prune | scan | crossings | records | recover | try | switch | names | running | changes | versions) start_keepalive; "$action" "$@" ;;
    provisional_histories | use_provisional | provisional_health) "$action" "$@" ;;
    unpack_early) start_keepalive; unpack_early "$@" ;;
    retention) start_keepalive; print_retention ;;
    passwords) write_file "$HAOP_SECRETS/passfile" ;;
    discard-copy) start_keepalive; rm -rf "$HAOP_PLACE" "$HAOP_PLACE.parts" ;;
    verify) start_keepalive; lower_priority; verify "$@" ;;
    *) refuse "unknown command: $action" ;;
esac
