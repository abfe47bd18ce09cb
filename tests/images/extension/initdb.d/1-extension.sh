# shellcheck shell=bash disable=SC2154
"${psql[@]}" <<<'CREATE DATABASE template_extension IS_TEMPLATE true'
for database in template_extension "$POSTGRES_DB"; do
    "${psql[@]}" --dbname="$database" <<<'CREATE EXTENSION pg_stat_statements; SELECT count(*) FROM pg_stat_statements'
done
docker_process_sql -c 'CREATE TABLE seen (what text, value text)'
seen() { docker_process_sql -v what="$1" -v value="$2" <<<"INSERT INTO seen VALUES (:'what', :'value')"; }
seen 'unset variable' "$NOT_SET"
