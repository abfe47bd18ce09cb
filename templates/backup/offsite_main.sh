# --- The commands.

store_time=
if [ "${1:-}" = at ]; then
    if [ "$#" -lt 3 ] || [ "$3" = copy ]; then refuse 'expected: at TIME, and a command that reads the store'; fi
    if [ "${HAOP_SFTP:-}" ]; then refuse 'an SFTP store keeps no earlier versions of its files: leave out --store-as-of'; fi
    store_time=$2
    export RCLONE_CONFIG_STORE_VERSION_AT="$store_time"
    shift 2
fi
action=${1:-copy}
if [ "$#" -gt 0 ]; then shift; fi
case $action in
    copy) mkdir -p "$state"; rm -rf "${state:?}"/*; connect; serve ;;
    survey | probe | check | list | fetch | fetch_shared | fetch_rest | verify | reached | configuration | has_files) prepare_command; connect; "$action" "$@" ;;
    discard) discard ;;
    *) refuse "unknown command: $action" ;;
esac
