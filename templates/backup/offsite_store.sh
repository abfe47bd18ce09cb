# --- The store: rclone's remote "store", and "closed" for its decrypted content.

connect() {
    if ! type rclone >/dev/null 2>&1; then refuse 'rclone is missing: install its package'; fi
    if [ "${HAOP_SFTP:-}" ]; then connect_sftp; else connect_s3; fi
    RCLONE_CONFIG_CLOSED_PASSWORD=$(rclone --config /notfound obscure - <"$HAOP_SECRETS/password")
    export RCLONE_CONFIG=/notfound RCLONE_CONFIG_CLOSED_PASSWORD RCLONE_CONFIG_CLOSED_TYPE=crypt RCLONE_CONFIG_CLOSED_REMOTE="store:$HAOP_STORE"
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
    # Always in parts: a bucket with object lock requires a checksum, which rclone sends only for multipart uploads.
    export RCLONE_CONFIG_STORE_NO_CHECK_BUCKET=true RCLONE_CONFIG_STORE_UPLOAD_CUTOFF=0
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
    if grep -q '^-----BEGIN' "$HAOP_SECRETS/key"; then
        export RCLONE_CONFIG_STORE_KEY_FILE="$HAOP_SECRETS/key"
    else
        RCLONE_CONFIG_STORE_PASS=$(rclone --config /notfound obscure - <"$HAOP_SECRETS/key")
        export RCLONE_CONFIG_STORE_PASS
    fi
}

list_store() {  # options and a folder of the store, which may not exist yet
    status=0
    rclone lsf "$@" </dev/null || status=$?
    [ "$status" -eq 0 ] || [ "$status" -eq 3 ]
}

upload() {  # a file, its path in the store; atomic
    if [ "${HAOP_SFTP:-}" ]; then
        rclone copyto --ignore-times "$1" "$2.part" </dev/null && rclone moveto --ignore-times "$2.part" "$2" </dev/null
    else
        rclone copyto --ignore-times "$1" "$2" </dev/null
    fi
}

rclone_error() {  # a file with rclone's log: prints the last error
    sed -nE '/Skipping undecryptable|directory not found/d; s/.*Failed to ([^:"]|"[^"]*")*: //p; s/.*(ERROR|CRITICAL)[ :]*//p' "$1" | tail -n 1 |
        sed 's/key mismatch/&: the host has another key than offsite.host_key in haop.toml/' | grep . || echo 'unknown reason'
}
