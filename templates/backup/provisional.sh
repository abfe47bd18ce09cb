# --- Provisional histories: the backups of other data in the user's own container. Each is a complete repository in former/,
# with the file "provisional", and a second container runs this script on it: see haop/steps/protect/provisional.py. So the
# present history stays as it is. The file other_data names the one that is being written.

provisional_histories() {  # prints their names
    former_histories | while read -r name; do if [ -e "$repository/former/$name/provisional" ]; then echo "$name"; fi; done
}

# The file system_identifier comes last: without it the folder is no history, and a later call completes it.
use_provisional() {  # SYSTEM-TIME; begins that history, or goes on with it
    require_mounted
    require_switched
    folder=$repository/former/$1
    mkdir -p "$folder/wal" "$folder/backups"
    if [ ! -f "$folder/system_identifier" ]; then
        : >"$folder/provisional"
        { cat "$repository/relatives" "$repository/system_identifier" 2>/dev/null || true; echo "${1%-*}"; } | sort -u | write_file "$folder/relatives"
        flush "$folder"
        echo "${1%-*}" | write_file "$folder/system_identifier"
    fi
    if [ -f "$folder/ended" ]; then echo - | write_file "$folder/ended"; fi  # the store may not allow to delete it
    echo "$1" | write_file "$repository/other_data"
}

provisional_health() {  # prints the name of the history that is being written, and its health
    name=$(cat "$repository/other_data" 2>/dev/null) || return 0
    echo "$name"
    sh "$0" in "former/$name" health alone
}

# Only a history that has ended can expire. So none does before the owner has accepted data, or the earlier ones are back.
end_provisional_histories() {
    provisional_histories | while read -r name; do
        if grep -qs '^[0-9]' "$repository/former/$name/ended"; then continue; fi
        now | write_file "$repository/former/$name/ended"
        rm -f "$repository/former/$name/offsite.finished"
    done
    rm -f "$repository/other_data"
}
