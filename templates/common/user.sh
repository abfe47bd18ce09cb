# --- From root to another user, with what the image has.

become() {  # USER or UID:GID, a program and its arguments; replaces this shell
    if command -v gosu >/dev/null; then exec gosu "$@"; fi
    if command -v su-exec >/dev/null; then exec su-exec "$@"; fi  # older Alpine images
    user=$1 groups=--init-groups
    shift
    case $user in *:*) groups=--clear-groups ;; esac
    HOME=/ exec setpriv --reuid="${user%:*}" --regid="${user#*:}" "$groups" "$@"
}
