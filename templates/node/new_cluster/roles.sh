# --- SQL that creates the roles and the application's database.

literal() { printf "'%s'" "$(printf '%s' "$1" | sed "s/'/''/g")"; }

role_sql() {  # purpose, name, password: for roles.sql
    printf "SELECT set_config('haop.%s', %s, false), set_config('haop.%s_verifier', %s, false);\n" \
        "$1" "$(literal "$2")" "$1" "$(literal "$3")"
}

password_of() {  # role: the text after the fourth colon in the password file, unescaped
    awk -F: -v user="$1" '$4 == user { sub(/^[^:]*:[^:]*:[^:]*:[^:]*:/, ""); print; exit }' "$HAOP_SECRETS/passfile" |
        sed 's/\\\(.\)/\1/g'
}

maintenance_sql() { printf '%s\n' 'CREATE DATABASE haop_maintenance TEMPLATE template0;' '\connect haop_maintenance'; }

roles_sql() {
    printf "SET log_statement = 'none'; SET log_min_error_statement = 'panic'; SET log_min_duration_statement = -1;\n"
    printf "SET log_error_verbosity = 'terse';\n"  # no CONTEXT: it would show the statement with the password
    role_sql owner "$database_owner" "$(cat "$HAOP_SECRETS/owner_password")"
    role_sql replication "$HAOP_REPLICATION_USER" "$(password_of "$HAOP_REPLICATION_USER")"
    role_sql rewind "$HAOP_REWIND_USER" "$(password_of "$HAOP_REWIND_USER")"
    role_sql monitor "$HAOP_MONITOR_USER" "$(password_of "$HAOP_MONITOR_USER")"
}

database_sql() {
    if [ "$POSTGRES_DB" = postgres ]; then
        printf ';\nALTER DATABASE postgres OWNER TO "%s";\n' "$database_owner"  # initdb has created it
        return
    fi
    new_database_sql "$POSTGRES_DB" "$database_owner"
}

new_database_sql() {  # name, owner
    printf ';\nCREATE DATABASE "%s" OWNER "%s";\n' "$1" "$2"
    printf 'REVOKE ALL ON DATABASE "%s" FROM PUBLIC;\n' "$1"
    printf 'GRANT CONNECT ON DATABASE "%s" TO "%s";\n' "$1" "$HAOP_MONITOR_USER"
}

# What else haop.toml declares, so that init scripts can use it. `haop up` sets the passwords, and explains a failure.
create_declared() {
    {
        for role in $more_roles; do printf 'CREATE ROLE "%s" LOGIN;\n' "$role"; done
        for pair in $more_databases; do new_database_sql "${pair%:*}" "${pair#*:}"; done
    } | superuser_psql || true
    for pair in $extensions; do
        superuser_psql -d "${pair%:*}" -c "CREATE EXTENSION IF NOT EXISTS \"${pair#*:}\" SCHEMA public CASCADE" || true
    done
}
