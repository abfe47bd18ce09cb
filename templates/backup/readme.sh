# --- README.txt of the repository.

# The recipe of an earlier release may have been mended since.
rewrite_former_readmes() {
    for name in $(former_histories); do
        if [ ! -s "$repository/former/$name/version" ]; then continue; fi
        print_readme "$repository/former/$name" "$(cat "$repository/former/$name/version")" | write_file "$repository/former/$name/README.txt"
    done
}

print_readme() {  # the repository's folder, its major version
    echo "Backups of the PostgreSQL cluster \"$cluster\". To restore them you need only PostgreSQL $2, tar, and zstd or gzip."
    cat <<'TEXT'

  backups/ID/       a base backup: base.tar.zst or base.tar.gz, or a plain data directory; ID is when it began, in UTC
  backups/ID.info   its second word is its parent: a backup with one has only what changed since then ("-": it is complete)
  backups/ID.left   with this mark or ID.unusable, a backup does not lead to the present
  wal/              the write-ahead log (WAL), most of it compressed
  abandoned/        WAL that is not in the current history: what a restore has taken back, or a failover has lost
  names/            the names of the tables, which WAL lacks, for `haop backup changes`; no restore needs them
  former/NUMBER/    what an upgrade to another major version has set aside: a folder like this one, with its own README.txt
                    With the file "provisional": the backups of other data that a protected container has had

Run these commands as the user who is to run the server, in an empty folder, with PostgreSQL's programs in PATH. Before, set R
to the path of this folder, and IDS to a backup without a parent.

    for id in $IDS; do
        mkdir -m 700 "$id"
        if [ -f "$R/backups/$id/base.tar.zst" ]; then zstd -dc "$R/backups/$id/base.tar.zst" | tar -x -C "$id"
        elif [ -f "$R/backups/$id/base.tar.gz" ]; then tar -xzf "$R/backups/$id/base.tar.gz" -C "$id"
        else cp -R "$R/backups/$id/." "$id"; fi
        cp "$R/backups/$id/backup_manifest" "$id"
        pg_verifybackup --no-parse-wal "$id"
    done
    if [ "$id" = "$IDS" ]; then mv "$id" data; else pg_combinebackup -o data $IDS; fi
    if [ "$id" != "$IDS" ]; then find data/base data/global -name '*_vm*' -delete; fi
    ln -s "$R/wal" archive
    rm -f data/standby.signal data/postgresql.auto.conf
    touch data/recovery.signal
    printf '%s scram-sha-256\n' 'local all all' 'host all all 127.0.0.1/32' >data/pg_hba.conf
    cat >data/postgresql.conf <<'END'
    hot_standby = off
    max_prepared_transactions = 1000
    recovery_target_action = 'promote'
    restore_command = 'for f in ../archive/%f*; do case $f in *.zst) zstd -dc ;; *) gzip -dcf ;; esac <$f >%p && test -s %p; exit; done'
    END

To stop before the last transaction, add a line such as recovery_target_time = '2026-01-31 12:00:00+00' to data/postgresql.conf.
Then start the server: postgres -D data. Its log says up to which transaction it has come: PostgreSQL takes damaged WAL for its
end. "cannot open" there is no error. If it misses a folder, the program that copied R has left out empty ones: create it.

A backup with a parent can have wrong rows. Use one only if the WAL after its full backup is gone: set IDS to all of its chain,
the oldest first. Then run pg_amcheck --all --install-missing --heapallindexed, and VACUUM in each database.

The roles have the passwords that they had then: POSTGRES_PASSWORD and DATABASE_PASSWORD in .env, if these were not changed.

To make such a folder of the offsite store, give rclone a remote "closed" of the type crypt, with the store as its remote and
OFFSITE_PASSWORD as its password. Set LINE to "closed:", or for a later line of "rclone lsf closed:lines" to "closed:lines/NAME/".
Then run these commands in an empty folder, which becomes R. NAME~000001 replaces NAME, and journal/ has the newest WAL, in pieces.
NAME.part and NAME.HASH.partial are unfinished uploads.

    batch=$(rclone lsf -R --files-only --exclude '*.{part,*.partial}' "${LINE}journal" | sort | tail -n 1 | cut -d / -f 1)
    rclone copy "${LINE}journal/$batch" journal --exclude '*.{part,*.partial}'
    rclone copy "$LINE" . --exclude '*.{part,*.partial}' --exclude '/{journal,lines}/**'
    mkdir -p wal
    find . -name '*~*' | sort | while read -r f; do mv "$f" "${f%~*}"; done
    find wal backups -type f -size 0 -delete
    for f in wal/*.partial.gz; do if [ -f "${f%%.*}.zst" ]; then rm "$f"; fi; done
    find backups -maxdepth 1 -name '*.tar.gz' -exec tar -C backups -xzf {} ';'
    find journal -name '*.gz' | sort | while read -r f; do
        offset=${f##*-} segment=$(echo "$f" | cut -d - -f 5)
        if [ "$(find wal -name "$segment.*z*")" ]; then continue; fi
        truncate -s "${offset%.gz}" "wal/$segment.partial"
        gzip -dc "$f" >>"wal/$segment.partial"
        truncate -s "$(cat segment_size)" "wal/$segment.partial"
    done
TEXT
    if [ "$image" ] && [ "$2" = "$major" ]; then
        printf '\nWith Docker, this gives you such a shell; /restored must belong to the user of the files here:\n\n'
        printf '  docker run --rm -it -u postgres -v "%s":/backups:ro -e R=/backups -v /restored:/restored -w /restored %s bash\n' "$1" "$image"
    fi
}
