#!/bin/sh
# Makes HAOP_RULES the first lines of the file HAOP_FILE, in place of the earlier ones; empty rules remove them.
# Prints "changed" or "read-only" if the file was not as wanted.
set -eu
export LC_ALL=C
file=$(readlink -f "$HAOP_FILE")

wanted() {
    printf '%s' "$HAOP_RULES"
    sed '/+haop_roles .*# haop protect/d' "$file"
}

if wanted | cmp -s - "$file"; then exit; fi
if [ ! -w "$file" ]; then
    echo read-only
    exit
fi
new=$(mktemp "$file.XXXXXX" 2>/dev/null || mktemp -p /dev/shm)
trap 'rm -f "$new"' EXIT
wanted >"$new"
chmod "$(stat -c %a "$file")" "$new"
sync "$new"
# A file that is mounted, or is another user's, cannot be replaced. It first grows by empty lines: the disk may be full.
if [ "$(stat -c %d:%u "$new")" != "$(stat -c %d:%u "$file")" ] || ! mv "$new" "$file" 2>/dev/null; then
    yes '' | head -c "${#HAOP_RULES}" >>"$file"
    sync "$file"
    cat "$new" 1<>"$file"
    truncate -s "$(stat -c %s "$new")" "$file"
fi
sync "$file"
echo changed
