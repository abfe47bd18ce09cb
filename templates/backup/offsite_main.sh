# --- The commands.

action=${1:-copy}
if [ "$#" -gt 0 ]; then shift; fi
case $action in
    copy) mkdir -p "$state"; rm -rf "${state:?}"/*; connect; serve ;;
    list | fetch | fetch_rest) prepare_command; connect; "$action" "$@" ;;
    discard) discard ;;
    *) refuse "unknown command: $action" ;;
esac
