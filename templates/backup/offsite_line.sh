# --- Each folder of the store has one writer. Its file "writer" is LINE BORN ALIVE TOKEN, with times in seconds since 1970. The
# token changes before each upload, and the repository records it in offsite.line: LINE BORN TOKEN NEXT. A cluster that finds
# another token there, or that was restored, starts a new line.

# Refuses a store with the files of another cluster or of another password: the files could not be distinguished.
# The file "relatives" names the clusters that upgrades have made of each other; they share a store.
require_own_store() {  # sets upgraded, if the top of the store is that of a relative
    upgraded=
    list_store "store:$HAOP_STORE/" >"$state/root" || return 1
    if [ ! -s "$state/root" ]; then
        upload "$repository/system_identifier" closed:system_identifier
        return
    fi
    rclone lsf --files-only closed: >"$state/root" || return 1
    if ! grep -qx system_identifier "$state/root"; then
        if [ "$(rclone lsf closed:)" ]; then  # system_identifier was deleted, but the password decrypts the other files
            upload "$repository/system_identifier" closed:system_identifier
            return
        fi
        echo "ERROR : $HAOP_STORE has other files, or backups with another OFFSITE_PASSWORD: choose another prefix" >&2
        return 1
    fi
    theirs=$(rclone cat closed:system_identifier) || return 1
    if [ "$theirs" = "$(cat "$repository/system_identifier")" ]; then return; fi
    upgraded=yes
    if ! grep -qsxF -e "$theirs" "$repository/relatives"; then
        echo "ERROR : $HAOP_STORE has the backups of another cluster: choose another prefix" >&2
        return 1
    fi
}

sanitised_line() { head -n 1 | tr -cd '0-9A-Za-z \n-'; }

use_line() {  # its name
    line=$1
    if [ "$line" = original ]; then here=closed:; else here=closed:lines/$line/; fi
}

random() { od -An -tx1 -N 4 /dev/urandom | tr -d ' '; }

stored_token() {  # of the line; nothing if it has no writer yet
    list_store --files-only "$here" >"$state/top" || return 1
    if grep -qx writer "$state/top"; then
        rclone cat "${here}writer" </dev/null >"$state/writer" || return 1
        sanitised_line <"$state/writer" | cut -d ' ' -f 4
    fi
}

is_taken() {  # whether the line, with the token that was found there, is another cluster's
    [ -f "$repository/offsite.restored" ] || { [ "$found" ] && [ "$found" != "$token" ] && [ "$found" != "$next" ]; }
}

choose_line() {  # sets line, here, born and token
    write_status begun "$(date +%s)" || return 1  # makes backup.sh record the files that it prunes
    require_own_store || return 1
    read -r line born token next <<LINE
$(sanitised_line 2>/dev/null <"$repository/offsite.line" || true)
LINE
    use_line "${line:-original}"
    born=${born:-0}
    found=$(stored_token) || return 1
    if is_taken || { [ "$upgraded" ] && [ "$line" = original ]; }; then
        # A former history that is copied late must not look newer than the present one.
        born=$(grep -soE '^[0-9]{1,10}' "$repository/ended" | head -n 1) found=
        born=${born:-$(date +%s)}
        use_line "$(date -u -d "@$born" +%Y%m%dT%H%M%SZ)-$(random | cut -c -4)"
        log_line LOG "this cluster copies to a line of its own: $line"
    fi
    token=${found:--}
    rotate_token && rm -f "$repository/offsite.restored" && copy_metadata
}

rotate_token() {
    next=$(random)
    write_status line "$line $born $token $next" || return 1
    echo "$line $born $(date +%s) $next" >"$state/writer"
    upload "$state/writer" "${here}writer" && token=$next
}

verify_line() {  # before uploads; fails if another cluster has written to the line
    found=$(stored_token) || return 1
    if is_taken; then
        : >"$state/lost"
        echo "ERROR : another cluster writes to the line $line of the store" >&2
        return 1
    elif [ -z "$found" ]; then  # all files must be uploaded again
        : >"$state/lost"
        echo "ERROR : files of the store were deleted" >&2
        return 1
    fi
    token=$found
    rotate_token
}

detect_other_writers() {  # other clusters that have written to the store since this cluster's line started
    rclone cat closed: --include /writer --include '/lines/*/writer' </dev/null >"$state/writers" || return 1
    second_writer=$(tr -cd '0-9A-Za-z \n-' <"$state/writers" | awk -v ours=" $line $(former_lines | tr '\n' ' ') " -v born="$born" '
        !index(ours, " " $1 " ") && $3 > born + 0 { print $3, $1 }' | sort -n | tail -n 1)
    if [ "$second_writer" ]; then write_status rival "$second_writer"; else rm -f "$repository/offsite.rival"; fi
}
