# --- In a container, root gives the folders and the secrets to the servers' user, and switches to that user.

chown_repository() {
    # Its files belong to another user if they were copied, or if the image was changed. A folder with foreign files keeps its owner.
    # haop-files has the application's secrets, and stays root's.
    if [ -f "$HAOP_REPOSITORY/system_identifier" ] || [ -f "$HAOP_REPOSITORY/switching" ]; then
        if [ "$(find "$HAOP_REPOSITORY" -maxdepth 2 -name haop-files -prune -o ! -user postgres -print | head -n 1)" ]; then
            find "$HAOP_REPOSITORY" -name haop-files -prune -o ! -user postgres -exec chown -h postgres:postgres {} +
        fi
    elif [ -z "$(find "$HAOP_REPOSITORY" -mindepth 1 -maxdepth 1 ! -name lost+found ! -name haop-files | head -n 1)" ]; then
        chown -h postgres:postgres "$HAOP_REPOSITORY"
    fi
}

if [ "$image" ] && [ "$(id -u)" = 0 ]; then
    if [ "${1:-}" = passwords ]; then
        exec </run/secrets/passfile  # root only reads: the servers' user may have put links beside the copy
    elif [ "${HAOP_PLACE:-}" ]; then
        mkdir -p "${HAOP_PLACE%/*}"
        chown -h postgres:postgres "${HAOP_PLACE%/*}"
        if [ "$1" = switch ]; then chown_repository; fi  # the new image may have another user
    else
        chown_repository || true  # a repository that is mounted read-only can still be restored
        mkdir -p "$HAOP_SECRETS"
        cp /run/secrets/* "$HAOP_SECRETS/"
        chmod -R u=rwX,go= "$HAOP_SECRETS"
        chown -R postgres:postgres "$HAOP_SECRETS"
        if [ "$unmanaged" ]; then chown -h postgres:postgres "${mount_record%/*}"; fi  # else the nodes do
        if [ "$patroni" ]; then
            touch /etc/haop/.archived "$mount_record"  # see had_archive
            chown -h postgres:postgres /etc/haop/.archived "$mount_record"
        fi
    fi
    become postgres sh "$0" "$@"
fi
