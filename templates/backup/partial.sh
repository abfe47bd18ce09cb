# --- Recoveries for `table` that leave out the large files of other tables. Such a file is sparse during the replay. It would
# read as empty, so it is deleted afterwards, and a read fails. After any failure the caller recovers everything.

# The files of other databases, and the listed ones of this database. Only a database that the backup has can do without files:
# a later one may be a copy of another's. The arguments of pg_verifybackup limit the number of files.
choose_unneeded() {  # writes a line "BYTES PATH" for each file
    if is_incremental || ! stored_path "$backups/$id/base.tar" >/dev/null; then return; fi
    if ! grep -qF "\"base/$kept_database/" "$backups/$id/backup_manifest"; then return; fi
    printf '%s\n' "$other_files" | tr , '\n' | awk -v database="$kept_database" '
        FILENAME == "-" { is_other[$0] = 1; next }
        $2 == "\"Path\":" && $3 ~ /^"base\/[0-9]+\/[0-9]+([.][0-9]+)?",$/ {
            path = substr($3, 2, length($3) - 3)
            split(path, part, "[/.]")
            if (part[2] == database ? !(part[3] in is_other) : part[3] + 0 < 16384) next
            if ($5 + 0 >= 262144) printf "%.0f %s\n", $5, path
        }' - "$backups/$id/backup_manifest" | sort -rn | awk 'NR <= 10000' >"$private/unneeded"
    cut -d ' ' -f 2 "$private/unneeded" >"$private/excluded"
}

is_partial() { [ -s "$private/unneeded" ]; }

unneeded_kib() { awk '{ sum += $1 / 1024 } END { printf "%.0f", sum }' "$private/unneeded"; }

make_sparse_files() {  # else the replay would fill them with zeros. One program makes all files of a size
    awk '{ printf "%s %s", ($1 == size ? "" : (NR > 1 ? "\n" : "") $1), $2; size = $1 } END { print "" }' "$private/unneeded" |
        while read -r bytes paths; do
            # shellcheck disable=SC2086 # these paths have only digits
            (cd "$folder" && truncate -s "$bytes" $paths)
        done
    : >"$folder/base/$kept_database/haop_marker"
}

# Without checksums, a record may change a page of which the WAL has no image. The replay has skipped such records, and has
# named their files. The checkpoint leaves no page of a deleted file to be written.
delete_sparse_files() {
    # The replay of a CREATE DATABASE that ran during the backup copies the template again, with its sparse files.
    if [ ! -e "$folder/base/$kept_database/haop_marker" ]; then refuse 'the WAL has created the database anew'; fi
    sed 's/[.].*//' "$private/excluded" | sort -u >"$private/relations"
    if grep -oE 'base/[0-9]+/[0-9]+' "$private/log" | sort -u | grep -vxFf "$private/relations" >/dev/null; then
        refuse 'the WAL does not fit a file that was recovered'
    fi
    maintain_copy -c CHECKPOINT
    (cd "$folder" && cat "$private/relations" "$private/excluded" | xargs rm -f)
}

# Prints the SQL of `table` between two checks, because a failure must come before the first line of output. That SQL lists the
# tables that will be read as "sources".
with_checks() {  # SQL
    if is_partial; then
        cat <<SQL
DO \$\$ BEGIN
    PERFORM FROM pg_catalog.pg_database AS d JOIN pg_catalog.pg_tablespace AS t ON t.oid = dattablespace
    WHERE d.oid = $kept_database AND datname = pg_catalog.current_database() AND spcname = 'pg_default';
    IF NOT FOUND THEN RAISE 'the database had other files then'; END IF;
END \$\$;
SQL
    fi
    printf '%s\n' "$1"
    if ! is_partial; then return; fi
    cat <<'SQL'
SET search_path = pg_catalog;
WITH heaps AS (SELECT unnest(ARRAY[oid, reltoastrelid]) AS oid FROM pg_class WHERE oid IN (TABLE pg_temp.sources))
SELECT count(pg_stat_file(pg_relation_filepath(oid))) FROM pg_class
WHERE oid IN (TABLE heaps UNION SELECT indexrelid FROM pg_index WHERE indrelid IN (TABLE heaps));
SQL
}
