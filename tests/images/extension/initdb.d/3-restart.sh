# shellcheck shell=bash
show() { docker_process_sql -Atc "SHOW $1"; }
seen 'after a restart' "$(show max_worker_processes)"
pg_ctl -D "$PGDATA" -m fast -w stop
pg_ctl -D "$PGDATA" -o "-c listen_addresses=localhost" -w start
seen 'over loopback' "$(PGPASSWORD='' psql -w -h localhost -U "$POSTGRES_USER" -Atc 'SHOW work_mem')"
docker_temp_server_stop
docker_temp_server_start postgres -c 'extension.option=with a space'
seen 'option' "$(show extension.option)"
