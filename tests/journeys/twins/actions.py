"""What an owner does to a stack. test_twins.py compares these tables with the references of the programs.

An action is a script for `Twin.run`, or a function of a twin. It must succeed on all twins.
"""

from functools import partial

from tests.journeys.twins import administration, edits, moves, routines, wrong_edits
from tests.journeys.twins.routines import UP
from tests.journeys.twins.stack import COMPOSE_FILE

_ROWS = "-XAtc 'SELECT note FROM orders ORDER BY id'"
# After a build, the containerd store no longer has the image of a container that was not recreated.
_ON_LATEST_IMAGES = f"{UP}; until sql 'SELECT 1'; do sleep 0.5; done"
# Docker calls a container that was paused unhealthy until its next check, and `up` would fail.
_AFTER_PAUSE = "while compose ps db | grep unhealthy; do sleep 0.5; done"

# They leave the stack running, and print the same on all twins.
QUERIES = {
    "config": "compose config --quiet; compose config --services | sort",
    "ps": "compose ps --all --format '{{.Service}} {{.State}}'",
    "ls": "compose ls --quiet | grep -x $project",
    "port": "compose port db 5432",
    "cp": "compose cp start.sh db:/tmp/copied; compose cp db:/tmp/copied ~/copied; cat ~/copied",
    "run": f"compose run --rm -T --env PGPASSWORD=$password db psql -h db -U $role -d $database {_ROWS}",
    "run-app": f"compose run --rm -T --no-deps --env PGPASSWORD=$password app psql {_ROWS}",
    "run-entrypoint": "compose run --rm -T --entrypoint postgres db --version",
    "exec-user": f"compose exec -T --user postgres db psql -U $role -d $database {_ROWS}",
    "exec-shell": """db sh -c 'psql -U "${POSTGRES_USER:-postgres}" -d postgres -Atc "SELECT current_user"'""",
    "published-port": f"""docker run --rm --network host --env PGPASSWORD=$password application:1 \
        psql -h 127.0.0.1 -p "$(compose port db 5432 | cut -d : -f 2)" -U $role -d $database {_ROWS}""",
    "psql": f"db psql -U $role $database {_ROWS}",
    "pg_isready": "db pg_isready --quiet; db pg_isready --quiet -h localhost -U $role",
    "pg_config": "db pg_config --version",
    "pg_dump": "db pg_dump -U $role --schema-only $database | grep -v 'restrict '",
    "pg_restore": f"""
        db pg_dump -U $role --format custom $database > ~/dump
        db createdb -U $role restored
        db pg_restore -U $role --dbname restored --exit-on-error < ~/dump
        db psql -U $role restored {_ROWS}
        db dropdb -U $role restored""",
    "pg_dumpall": routines.dump_all_and_reload,
    "createuser": """
        db createuser -U $superuser reader
        db psql -U reader -d $database -Atc 'SELECT current_user'
        db dropuser -U $superuser reader""",
}

# They leave the stack running.
COMMANDS = {
    "logs": "compose logs --timestamps --tail 5 db | grep db",
    "top": "compose top db",
    "stats": "compose stats --no-stream db",
    "images": f"{_ON_LATEST_IMAGES}; compose images",
    "volumes": "compose volumes",
    "events": "db true; grep --max-count 1 exec_die <(timeout 60 $compose events --since 1m db 2>&1)",
    "export": "compose export db | wc --bytes",
    "commit": f"{_ON_LATEST_IMAGES}; compose commit db snapshot; docker rmi snapshot; {_AFTER_PAUSE}",
    "dry-run": "compose --dry-run down --volumes",
    "clusterdb": "db clusterdb -U $role $database",
    "reindexdb": "db reindexdb -U $role --table orders $database",
    "vacuumdb": "db vacuumdb -U $superuser --all --analyze",
    "vacuumlo": "db vacuumlo -U $role $database",
    "oid2name": "db oid2name -U $role",
    "pgbench": """
        db pgbench -U $role --initialize $database
        db pgbench -U $role --transactions 20 $database
        db pgbench -U $role --initialize --init-steps d $database""",
    "pg_amcheck": """
        db pg_amcheck -U $superuser --install-missing --table orders $database
        db psql -U $superuser -d $database -c 'DROP EXTENSION amcheck'""",
    "pg_basebackup": """
        db pg_basebackup -U $superuser --checkpoint fast --no-sync --pgdata /tmp/base
        db pg_verifybackup /tmp/base
        db rm -r /tmp/base""",
    "pg_receivewal": """
        db pg_receivewal -U $superuser --slot archive --create-slot
        db pg_receivewal -U $superuser --slot archive --drop-slot""",
    "pg_recvlogical": """
        db pg_recvlogical -U $superuser -d $database --slot changes --plugin pgoutput --create-slot
        db pg_recvlogical -U $superuser -d $database --slot changes --drop-slot""",
    "pg_ctl": routines.reload_settings,
}

# They interrupt the stack, and start it again.
ROUTINES = {
    "restart": "compose restart",
    "restart-db": "compose restart --no-deps --timeout 1 db",
    "pause": f"compose pause; compose unpause; {_AFTER_PAUSE}",
    "kill-hup": routines.reload_by_signal,
    "up-attached": """
        compose stop
        $compose up --abort-on-container-exit &
        until sql 'SELECT 1'; do kill -0 $!; sleep 0.5; done
        compose stop app
        wait
        compose start""",
    "new-password": routines.new_password,
    "new-file": f"sed -i 's/RELEASE: r/&1/' {COMPOSE_FILE}; {UP}",
    "new-build": f"if [ -d image ]; then echo next >> image/release; fi; {UP} --build",
    "new-image": routines.new_image,
    "reload-dump": routines.dump_and_reload,
    "cold-copy": routines.cold_copy_and_its_restore,
    "down-volumes": routines.down_with_volumes,
    "haop-down": routines.stop_cluster,
    "stop-all": routines.stop_all_containers,
    "git-commit": f"git add --all; git commit --allow-empty --message Save; {UP}",
    "git-checkout": routines.git_checkout,
    "git-clean": routines.git_clean,
    "git-clean-ignored": routines.git_clean_ignored,
    "rename": routines.rename,
    "second-project": routines.second_project,
    "folder-from-copy": f"""
        compose down
        tar --create --file ~/folder.tar --exclude ./pg .
        find . -mindepth 1 -maxdepth 1 ! -name pg -exec rm -r {{}} +
        tar --extract --file ~/folder.tar
        {UP}""",
}

STOPS = {
    "stop": "compose stop",
    "stop-db": "compose stop db",
    "stop-at-once": "compose stop --timeout 0",
    "kill": "compose kill",
    "create": "compose down; compose create",
}
REMOVALS = {
    "down": "compose down",
    "down-orphans": "compose down --remove-orphans --timeout 1",
    "down-local-images": "compose down --rmi local",
    "down-all-images": "compose down --rmi all",
    "rm": "compose rm --stop --force --volumes",
    "scale": "compose scale app=0 db=0",
}

# The next three tables work on a stack that runs, and on one that does not.
PRUNES = {
    "system-prune": "docker system prune --force",
    "system-prune-all": "docker system prune --force --all",
    "container-prune": "docker container prune --force",
    "network-prune": "docker network prune --force",
    "image-prune-all": "docker image prune --force --all",
    "builder-prune": "docker builder prune --force --all",
}
IMAGES = {
    "pull": "compose pull",
    "build": "compose build",
    "build-anew": "compose build --pull --no-cache",
}
BOOTS = {
    "reboot": routines.reboot,
    "power-cut": routines.power_cut,
    "reboot-without-home": routines.reboot_without_home,
    "power-cut-without-home": routines.power_cut_without_home,
}

# They would delete the named volume of a plain stack that does not run.
VOLUME_PRUNES = {
    "volume-prune": """
        if [[ $(docker version --format '{{.Server.APIVersion}}') > 1.41 ]]; then set -- --all; fi
        docker volume prune --force "$@" """,
    "system-prune-volumes": "docker system prune --force --all --volumes",
}
CRASHES = {"crash-server": routines.crash_server, "crash-service": routines.crash_service}

# They need the containers and their network.
STARTS = {"start": "compose start", "start-by-restart": "compose restart"}
UPS = {
    "up": "./start.sh",
    "up-wait": "compose up --wait; if [ $health_check = yes ]; then sql 'SELECT 1'; fi",
    "up-app": f"{UP} app",
    "up-build": f"{UP} --build",
    "up-pull": f"{UP} --pull always",
    "up-orphans": f"{UP} --remove-orphans",
    "up-no-recreate": f"{UP} --no-recreate",
    "up-recreate": f"{UP} --force-recreate",
    "up-renew": f"{UP} --always-recreate-deps --renew-anon-volumes",
    "up-from-elsewhere": """
        folder=$PWD; cd /
        ${compose/-f /-f $folder/} --project-directory $folder --env-file $folder/.env --profile '*' up --detach""",
}

# An edit of each key that haop/steps/adoption/service_keys.py gives to the nodes. They print the same on all twins.
KEY_EDITS = {
    "build": edits.build_image_with_extension,
    "command": edits.add_option_to_command,
    "cpus": partial(edits.set_key, "cpus", 1.5, "NanoCpus"),
    "deploy": partial(
        edits.set_key, "deploy", {"resources": {"limits": {"memory": "512m"}}}, "Memory", named="mem_limit = 512m"
    ),
    "dns": partial(edits.set_key, "dns", ["127.0.0.1"], "Dns"),
    "dns_search": partial(edits.set_key, "dns_search", ["shop.invalid"], "DnsSearch"),
    "env_file": edits.add_env_file,
    "environment": edits.add_variable,
    "extra_hosts": partial(edits.set_key, "extra_hosts", ["erp.invalid:127.0.0.1"], "ExtraHosts"),
    "image": edits.rebuild_under_same_tag,
    "mem_limit": partial(edits.set_key, "mem_limit", "512m", "Memory"),
    "platform": edits.set_platform,
    "shm_size": partial(edits.set_key, "shm_size", "300m", "ShmSize"),
    "volumes": edits.mount_folder_for_copy,
}
EDITS = {
    **{f"edit-{key}": edit for key, edit in KEY_EDITS.items()},
    "mount-settings": edits.mount_postgresql_conf,
    "alter-system": administration.alter_system_then_crash,
    "publish-later": edits.publish_port_later,
    "mount-sockets": edits.mount_socket_folder,
}
# The edit is wrong, the primary dies, and the edit is corrected. They are drawn only for the adopted twin.
WRONG_EDITS = {
    "wrong-library": wrong_edits.misspell_library,
    "wrong-memory": wrong_edits.ask_for_too_much_memory,
    "wrong-for-the-data": wrong_edits.lower_limit_that_the_data_need,
    "wrong-mount": wrong_edits.delete_mounted_file,
}
LAST_EDITS = {"private-network": edits.move_to_private_network}  # other actions need the published port

# They are drawn only for the protected twin: the adopted one fails at many. They print the same on all twins.
CONTAINER_ROUTINES = {
    "change-port": edits.change_port,
    "open-port": edits.open_port_to_other_machines,
    "time-zone": edits.set_time_zone,
    "reformat": edits.reformat_yaml,
    "unlogged": administration.change_setting_with_unlogged_table,
    "short-timeouts": administration.set_short_timeouts,
    "read-only": administration.set_read_only,
    "restart-all": "all=$(docker ps --quiet); docker stop $all >&2; docker start $all >&2",
    "volumes-from": moves.copy_data_from_container,
    "git-clone": moves.clone_and_start,
    "move-by-tar": moves.move_within_machine,
    "new-machine": moves.move_to_new_machine,
}
# Likewise; they leave the stack running.
CONTAINER_QUERIES = {
    "network-connect": f"""
        docker network create tools >&2; docker network connect --alias shop tools $project-db-1
        docker run --rm --network tools --env PGPASSWORD=$password application:1 psql -h shop -U $role $database {_ROWS}
        docker network disconnect tools $project-db-1; docker network rm tools""",
    "logged-queries": administration.find_queries_in_log,
    "client-addr": """
        address=$(sql 'SELECT client_addr FROM pg_stat_activity WHERE pid = pg_backend_pid()')
        docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' $project-app-1 |
            grep -cxF $address""",
    "copy-file": """
        admin "COPY orders (note) TO '/tmp/out'"; compose cp db:/tmp/out ~/rows; compose cp ~/rows db:/tmp/in
        admin 'CREATE TEMPORARY TABLE copied (note text)' "COPY copied FROM '/tmp/in'" 'TABLE copied'""",
    "dblink": """
        admin 'CREATE EXTENSION dblink' \
            "SELECT * FROM dblink('dbname=$database user=$role', 'SELECT note FROM orders') AS remote (note text)" \
            'DROP EXTENSION dblink'""",
    "su": f'''db su - postgres -c "$(db sh -c 'command -v psql') -w -U $role $database {_ROWS}"''',
    "parallel-restore": f"""
        db pg_dump -U $role --format custom $database > ~/dump; compose cp ~/dump db:/tmp/dump
        db createdb -U $role parallel; db pg_restore -U $role --jobs 2 --dbname parallel --exit-on-error /tmp/dump
        db psql -U $role parallel {_ROWS}""",
    "copy-database": f"""
        db psql -U $superuser -d template1 -v ON_ERROR_STOP=1 -c "CREATE DATABASE duplicate TEMPLATE $database" \
            -c "ALTER DATABASE $database RENAME TO former" -c "ALTER DATABASE duplicate RENAME TO $database" \
            -c "ALTER DATABASE $database OWNER TO $role" -c 'DROP DATABASE former'
        db psql -U $role $database {_ROWS}""",
    "second-application": """
        admin "CREATE ROLE wiki LOGIN PASSWORD 'of-the-wiki'" 'CREATE DATABASE wiki OWNER wiki'
        compose run --rm -T --no-deps --env PGPASSWORD=of-the-wiki app \
            psql -U wiki -d wiki -c 'CREATE TABLE pages AS SELECT current_user::text'""",
    "terminate-backends": """
        admin 'SELECT bool_or(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE pid <> pg_backend_pid()'""",
}
# They come last in a history of the protected twin, because other actions need the name `db`.
LAST_ROUTINES = {**LAST_EDITS, "rename-service": edits.rename_service}

TABLES = (QUERIES, COMMANDS, ROUTINES, STOPS, REMOVALS, PRUNES, IMAGES, BOOTS, VOLUME_PRUNES, CRASHES, STARTS, UPS)
CONTAINER_ACTIONS = EDITS | CONTAINER_ROUTINES | CONTAINER_QUERIES | LAST_ROUTINES
ACTIONS = {name: action for table in (*TABLES, CONTAINER_ACTIONS, WRONG_EDITS) for name, action in table.items()}

PROTECTED_LEFT_OUT = {
    "haop-down": "turns haop off, so no WAL can arrive",
    "stop-all": "leaves haop's containers stopped; `restart-all` starts them again",
    "crash-service": "is the same as `crash-server`",
}
SUBCOMMANDS_LEFT_OUT = {
    "attach": "shows what `logs` shows, and passes on the signals that `kill` sends",
    "bridge": "converts the files for Kubernetes, with images from the internet",
    "publish": "uploads the files, and touches no container",
    "push": "uploads images, and touches no container",
    "version": "does not read the project",
    "wait": "only waits for the exit that `up-attached` waits for",
    "watch": "needs a `develop` section, and then does what `cp`, `restart` and `new-build` do",
}
PROGRAMS_LEFT_OUT = {
    "connects to no server": "ecpg pg_archivecleanup pg_combinebackup pg_test_fsync pg_test_timing",
    "needs the data directory, as `pg_ctl` does": """initdb pg_checksums pg_controldata pg_createsubscriber pg_resetwal
        pg_rewind pg_upgrade pg_waldump pg_walsummary postgres""",
}
