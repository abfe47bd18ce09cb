# shellcheck shell=bash
POSTGRES_DB=second docker_setup_db
docker_setup_db
echo 'from a file' >/tmp/value
# shellcheck disable=SC2034
VALUE_FILE=/tmp/value
file_env VALUE
file_env OTHER 'the default'
seen file_env "$VALUE, $OTHER"
echo "INSERT INTO seen VALUES ('nested', current_database())" | gzip >/tmp/nested.sql.gz
docker_process_init_files /tmp/nested.sql.gz
if [ "$POSTGRES_PASSWORD" ] && [ "$PGPASSWORD" = "$POSTGRES_PASSWORD" ]; then seen password given; fi
exit 0
