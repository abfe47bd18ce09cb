# --- The steps.

if [ -d "$scripts" ] && ! ls "$scripts" >/dev/null; then
    refuse "the user postgres cannot read $scripts; check the permissions of that folder, and with SELinux its label"
fi
cp "$side/postgresql.conf" "$work/initdb.conf"
printf "include '%s'\n" "$side/postgresql.conf" "$HAOP_STACK/postgresql.conf" >"$work/postgresql.conf"
echo "synchronous_standby_names = ''" >>"$work/postgresql.conf"  # there are no standbys yet
printf 'local all all trust\n' >"$work/pg_hba.conf"
start_server
if ! { maintenance_sql; roles_sql; cat "$HAOP_STACK/roles.sql"; database_sql; } | superuser_psql -o /dev/null; then
    refuse "cannot create the roles and the database"
fi
set -- "$scripts"/*
if [ -z "${HAOP_REHEARSAL:-}" ] && { [ -e "$1" ] || [ -L "$1" ]; }; then create_declared; run_scripts "$@"; fi
keep_image_settings
stop_server
rm -rf "$work"
if [ "$sync_standbys" ]; then printf "synchronous_standby_names = '%s'\n" "$sync_standbys" >>"$side/postgresql.auto.conf"; fi
