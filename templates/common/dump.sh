# --- A dump into a new cluster, and the comparison of both. The script defines from_old, which runs a client of the old server.

in_new() { client "$@"; }

dump() {  # into the pipe that `restore_dump` reads
    exec 7>"$work/dump"
    if from_old "${bin}pg_dumpall" --quote-all-identifiers -w >&7 2>"$work/dump.errors"; then : >"$work/dumped"; fi
    exec 7>&-
}

# Copies the output of pg_dumpall --quote-all-identifiers, and changes two statements about roles, for which pg_dumpall has
# no option. Text in quotes, such as a role's comment, is never taken for a statement. The databases pass unread.
without_superuser() (  # a subshell, so that its variables are its own
    creation="CREATE ROLE \"$(printf '%s' "$HAOP_SUPERUSER" | sed 's/"/""/g')\";"
    while read_statement; do
        if [ "$statement" = "$creation" ]; then continue; fi  # initdb has created that role
        case $keywords in
            GRANT*' INHERIT '*) ;;  # from PostgreSQL 16 or newer, whose grantors are valid
            # From 16 on, the grantor of a role needs its ADMIN OPTION, even a superuser. pg_upgrade omits it, too.
            GRANT*' GRANTED BY ;') statement="$before_grantor;" ;;
        esac
        printf '%s\n' "$statement"
        case $keywords in '\connect '*) break ;; esac  # the end of the roles
    done
    cat
)

# Reads a line of a dump, and further lines while a quote is open. Sets `statement`, `keywords` (the statement without
# its quoted names and strings) and, if the statement has GRANTED BY, `before_grantor`.
read_statement() {
    IFS= read -r statement || return
    keywords='' rest=$statement
    case $statement in --*) return 0 ;; esac
    while :; do
        unquoted=${rest%%[\"\']*}
        keywords=$keywords$unquoted rest=${rest#"$unquoted"}
        case $unquoted in *' GRANTED BY ') before_grantor=${statement%" GRANTED BY $rest"} ;; esac
        case $rest in '') return 0 ;; \"*) quote=\" ;; *) quote=\' ;; esac
        until case $rest in ?*"$quote"*) true ;; *) false ;; esac; do
            IFS= read -r rest || return 0
            statement=$(printf '%s\n%s.' "$statement" "$rest")  # the dot keeps an empty last line
            statement=${statement%.} rest=$quote$rest
        done
        rest=${rest#?*"$quote"}
    done
}

restore_dump() {  # the new server keeps running
    start_server "$new" "PostgreSQL $major does not start"
    progress 'pg_dumpall and psql'
    without_superuser <"$work/dump" | sql -v VERBOSITY=terse >/dev/null 2>"$private/why" || fail_in_server 'the dump cannot be restored'
    if [ ! -e "$work/dumped" ]; then fail 'pg_dumpall fails' "$work/dump.errors"; fi
}

# Writes what a server has to a file in the work folder; see haop/upgrade/sql/contents.sql.
list_contents() {  # from_old or in_new; "digests" to read all values, too
    printf '%s\n' "$HAOP_CONTENTS" >"$private/contents.sql"
    in_each_database "$1" -v digests="${2:-}" -f "$private/contents.sql" >"$private/contents" 2>"$private/why" ||
        fail 'the rows cannot be counted' "$private/why"
    sort -o "$private/contents" "$private/contents"
    mv "$private/contents" "$work/$1.new"
    mv "$work/$1.new" "$work/$1"
}

# Fails if rows or objects are missing. Prints "differs NAME" for each object that only has other values.
compare_contents() {
    comm -23 "$work/from_old" "$work/in_new" >"$private/different"
    if grep -v '^values ' "$private/different" >"$private/why"; then
        fail 'the restored databases do not have what the old ones have' "$private/why"
    fi
    sed 's/^values [^ ]* /differs /' "$private/different"
}

end_restore() {
    stop_server
    rm -f "$new/pg_stat/pgstat.stat"  # the way back counts the rows that were written since
}
