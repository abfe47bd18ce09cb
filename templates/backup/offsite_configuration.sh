# --- The applied haop.toml, .env and certificates, for `haop restore machine`. Each version is an object of the line,
# configuration/NUMBER-DIGEST.json, and the highest number counts. The service has the file only with the owner's consent.

copy_configuration() { unless_unchanged copy_changed_configuration "$HAOP_SECRETS/configuration.json" "$state/backups.configuration"; }

copy_changed_configuration() {
    # A version without files says that the earlier ones are outdated, as after a move to several hosts.
    if [ -e "$HAOP_SECRETS/configuration.json" ]; then cat "$HAOP_SECRETS/configuration.json"; else echo '{}'; fi >"$state/configuration" || return 1
    digest=$(sha256sum <"$state/configuration" | cut -c -16)
    if grep -qsxF "$here $digest" "$state/backups.configuration"; then return; fi
    list_again configuration || return 1
    newest=$(stored_files configuration | grep -E '^[0-9]{6}-[0-9a-f]{16}[.]json$' | sort | tail -n 1)
    if [ "${newest#*-}" != "$digest.json" ] && { [ "$newest" ] || [ -e "$HAOP_SECRETS/configuration.json" ]; }; then
        number=$(next_configuration_number "$newest")
        store_file "$state/configuration" configuration "$number-$digest.json" || return 1
        log_line LOG 'copied the configuration'
        review_line
    fi
    echo "$here $digest" >"$state/backups.configuration"
}

next_configuration_number() {  # the name of the newest, if any; with leading zeros BusyBox would read octal
    echo "${1%-*}" | awk '{ sub(/^0+/, ""); printf "%06d\n", $1 + 1 }'
}

configuration() {  # a line, and how many of its newest versions to skip: prints that configuration, if there is one
    take_listing "$kept_listing.configuration" || find_objects
    objects_of_line "$1" | grep -E '^(lines/[^/]*/)?configuration/[0-9]{6}-' | sort -r | sed -n "$((${2:-0} + 1))p" |
        download "$state/configuration"
    find "$state/configuration" -type f -exec cat {} +
}
