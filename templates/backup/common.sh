# --- Functions that several parts of backup.sh use.

refuse() {
    log_line FATAL "$1" >&2
    exit 78
}

exit_unmounted() {  # haop knows this exit code
    log_line FATAL "the disk of $HAOP_REPOSITORY is not mounted" >&2
    exit 72
}

# For awk: parses hexadecimal digits.
number_of='function number(digits,  at, value) {
    for (at = 1; at <= length(digits); at++) value = value * 16 + index("123456789ABCDEF", substr(digits, at, 1))
    return value
}'

# For awk: the position of an LSN.
position_of="$number_of"'
    function position(lsn,  half) { split(lsn, half, "/"); return number(half[1]) * 4294967296 + number(half[2]) }'

# Prints a dot every five seconds: the caller takes a long silence for a hung Docker.
start_keepalive() {
    while sleep 5 >/dev/null 2>&1 && script_is_running; do echo .; done >&2 &
    ticker=$!
    trap 'kill "$ticker"' EXIT
}

# A time in the future is not recent: after a wrong clock, periodic work would wait until then.
# shellcheck disable=SC3028 # BusyBox and bash know the time without a program
is_recent() {  # a file, minutes
    [ -e "$1" ] && changed_at=$(stat -c %Y "$1" 2>/dev/null) || return 1
    set -- "$((${EPOCHSECONDS:-$(date +%s)} - changed_at))" "$(($2 * 60))"
    [ "$1" -lt "$2" ] && [ "$1" -gt -600 ]  # a file server's clock may be a little ahead
}

# Prints the metadata files of a repository, as haop/backup/repository.py parses them.
print_catalogue() {  # its folder
    for file in "$1"/backups/*.info "$1"/backups/*.keep "$1"/backups/*.left "$1"/backups/*.unusable "$1"/wal/*.history \
        "$1/points" "$1/undone" "$1/damaged" "$1/drilled" "$1/tried" "$1/unsound" "$1/suspect" "$1/periodic" \
        "$1/gaps" "$1/segment_size" "$1/version" "$1/ended" "$1/provisional"; do
        if [ ! -f "$file" ]; then continue; fi
        echo "text ${file#"$1"/}"
        while read -r line || [ "$line" ]; do printf 'text %s %s\n' "${file#"$1"/}" "$line"; done <"$file"
    done
}
