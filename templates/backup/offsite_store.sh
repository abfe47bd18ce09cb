# --- The store: rclone's remote "store", and "closed" for its decrypted content.

metadata='README.txt|segment_size|points|undone|drilled|tried|unsound|suspect|periodic|gaps|version|ended'  # at the top of each line
# The end of the name of an unfinished upload by SFTP. Without --inplace, rclone since 1.63 appends .HASH.partial to a name;
# SEGMENT.partial is PostgreSQL's.
unfinished='[.](part|[0-9a-z]+[.]partial)'

connect() {
    if ! type rclone >/dev/null 2>&1; then refuse 'rclone is missing: install its package'; fi
    if [ "${HAOP_SFTP:-}" ]; then connect_sftp; else connect_s3; fi
    RCLONE_CONFIG_CLOSED_PASSWORD=$(rclone --config /notfound obscure - <"$HAOP_SECRETS/password")
    # The slash, like --s3-no-head-object, keeps rclone from asking whether a folder is a file: SeaweedFS with versions says yes.
    export RCLONE_CONFIG=/notfound RCLONE_CONFIG_CLOSED_PASSWORD RCLONE_CONFIG_CLOSED_TYPE=crypt RCLONE_CONFIG_CLOSED_REMOTE="store:$HAOP_STORE/"
    if [ "$HAOP_LIMIT" != 0 ]; then export RCLONE_BWLIMIT="$HAOP_LIMIT:off"; fi  # of uploads
    export RCLONE_RETRIES=1 RCLONE_LOW_LEVEL_RETRIES=3 RCLONE_CONTIMEOUT=10s RCLONE_TIMEOUT=60s
    export RCLONE_LOG_LEVEL=NOTICE  # since 1.68 that is the level at which rclone logs its errors
}

connect_s3() {
    if [ "$HAOP_ENDPOINT" ]; then provider=Other; else provider=AWS; fi
    RCLONE_CONFIG_STORE_ACCESS_KEY_ID=$(cat "$HAOP_SECRETS/key_id")
    RCLONE_CONFIG_STORE_SECRET_ACCESS_KEY=$(cat "$HAOP_SECRETS/key")
    export RCLONE_CONFIG_STORE_ACCESS_KEY_ID RCLONE_CONFIG_STORE_SECRET_ACCESS_KEY
    export RCLONE_CONFIG_STORE_TYPE=s3 RCLONE_CONFIG_STORE_PROVIDER="$provider"
    export RCLONE_CONFIG_STORE_ENDPOINT="$HAOP_ENDPOINT" RCLONE_CONFIG_STORE_REGION="$HAOP_REGION"
    export RCLONE_CONFIG_STORE_NO_CHECK_BUCKET=true RCLONE_S3_CHUNK_SIZE=32M RCLONE_S3_UPLOAD_CONCURRENCY=2
    # rclone enlarges the parts of a file to stay within this number. Larger parts need more memory, so only Scaleway gets its limit.
    case $HAOP_ENDPOINT in
        *.scw.cloud | *.scw.cloud[:/]*) export RCLONE_S3_MAX_UPLOAD_PARTS=1000 ;;
        *) export RCLONE_S3_MAX_UPLOAD_PARTS=10000 ;;
    esac
    # The store checks each upload's Content-MD5, and decryption checks each download. Not every store's ETag is a checksum.
    export RCLONE_IGNORE_CHECKSUM=true
}

connect_sftp() {
    read -r user host port <<SFTP
$HAOP_SFTP
SFTP
    if [ "$port" = 22 ]; then name=$host; else name="[$host]:$port"; fi
    printf '%s\n' "$HAOP_HOST_KEYS" | tr , '\n' | awk -v name="$name" '{ print name, $0 }' >"$state/known_hosts"
    # Else the server may choose a kind of key that is not pinned. rclone has this option since 1.63.
    RCLONE_CONFIG_STORE_HOST_KEY_ALGORITHMS=$(cut -d ' ' -f 2 "$state/known_hosts" | sed 's/^ssh-rsa$/rsa-sha2-512 rsa-sha2-256 &/' | tr '\n' ' ' | sed 's/ $//')
    export RCLONE_CONFIG_STORE_TYPE=sftp RCLONE_CONFIG_STORE_USER="$user" RCLONE_CONFIG_STORE_HOST="$host" RCLONE_CONFIG_STORE_PORT="$port"
    export RCLONE_CONFIG_STORE_KNOWN_HOSTS_FILE="$state/known_hosts" RCLONE_CONFIG_STORE_HOST_KEY_ALGORITHMS
    # A storage box has no shell, and allows few connections.
    export RCLONE_CONFIG_STORE_SHELL_TYPE=none RCLONE_CONFIG_STORE_DISABLE_HASHCHECK=true RCLONE_CHECKERS=2 RCLONE_TRANSFERS=2
    export RCLONE_INPLACE=true  # each upload goes to NAME.part, which the next attempt replaces; rclone's own names would stay forever
    if grep -q '^-----BEGIN' "$HAOP_SECRETS/key"; then
        export RCLONE_CONFIG_STORE_KEY_FILE="$HAOP_SECRETS/key"
    else
        RCLONE_CONFIG_STORE_PASS=$(rclone --config /notfound obscure - <"$HAOP_SECRETS/key")
        export RCLONE_CONFIG_STORE_PASS
    fi
}

list_store() {  # options and a folder of the store, which may not exist yet
    status=0
    TZ=UTC rclone lsf --s3-no-head-object --low-level-retries "${list_attempts:-1}" "$@" </dev/null || status=$?
    [ "$status" -eq 0 ] || [ "$status" -eq 3 ]
}

list_objects() {  # as list_store: prints NAME SIZE DATE TIME, in UTC. Enters no folder that a filter excludes
    list_store --files-only --disable ListR --use-server-modtime --format pst --separator ' ' ${stored_before:+--min-age "$stored_before"} "$@"
}

upload() {  # a file, an unused path in the store; atomic. With S3 it is one request: a retry could write the object twice
    if [ "${HAOP_SFTP:-}" ]; then
        rclone copyto --ignore-times "$1" "$2.part" </dev/null && rclone moveto --ignore-times "$2.part" "$2" </dev/null
    else
        rclone copyto --no-check-dest --s3-no-head --s3-no-head-object --low-level-retries 1 "$1" "$2" </dev/null
    fi
}

has_met_damage() {  # a file with rclone's log: whether an object's name decrypts, but not its content
    grep -qE 'not an encrypted file|too short to be encrypted|failed to authenticate decrypted|truncated block header' "$1"
}

read_object() {  # its path: prints its content, or "damaged"; nothing if it is missing
    if rclone cat "$1" </dev/null 2>"$state/read.errors" || [ "$?" -eq 3 ]; then return; fi
    if has_met_damage "$state/read.errors"; then echo damaged; return; fi
    cat "$state/read.errors" >&2
    return 1
}

rclone_error() {  # a file with rclone's log: prints the last error
    sed -nE '/Skipping undecryptable|directory not found/d; s/^caused by: ([A-Za-z]+ "[^"]*": )?//p; s/.*Failed to ([^:"]|"[^"]*")*: //p; s/.*(ERROR|CRITICAL)[ :]*//p' "$1" | tail -n 1 |
        sed 's/key mismatch/&: the host has another key than offsite.host_key in haop.toml/' | grep . || echo 'unknown reason'
}
