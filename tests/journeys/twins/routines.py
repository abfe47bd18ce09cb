"""The actions that need more than a script: faults, edits, and those with a deliberate difference."""

from tests.journeys.twins import hosts
from tests.journeys.twins.differences import Difference, ProtectedDifference
from tests.journeys.twins.protected import ProtectedTwin
from tests.journeys.twins.stack import COMPOSE_FILE, UNTRACKED
from tests.journeys.twins.twin import Twin

UP = "compose up --detach"
OTHER_PORT = f"sed -i -E 's/:[0-9]+:5432/:15432:5432/' {COMPOSE_FILE}"


def carry_edits(twin: Twin, named: str) -> None:
    """Check that `haop status` names an edit that the adopted twin lacks, and follow its advice."""
    if Difference.SERVICE_EDITED in twin.differences:
        twin.await_protection()
        twin.restore_haops_folder()
        assert named in " ".join(twin.eventually("haop status").split())
        twin.remedy(Difference.SERVICE_EDITED, "up --carry-edits")
        assert "--carry-edits" not in twin.eventually("haop status")


def reboot(twin: Twin) -> None:
    twin.host.shut_down()
    twin.host.start()


def power_cut(twin: Twin) -> None:
    twin.host.power_off()
    twin.host.start()


def reboot_without_home(twin: Twin) -> None:
    twin.host.shut_down()
    hosts.remove_homes(twin.host)
    twin.host.start()


def power_cut_without_home(twin: Twin) -> None:
    twin.host.power_off()
    hosts.remove_homes(twin.host)
    twin.host.start()


def crash_server(twin: Twin) -> None:
    _crash(twin, twin.server())


def crash_service(twin: Twin) -> None:
    _crash(twin, f"{twin.project}-db-1")


def _crash(twin: Twin, container: str) -> None:
    """As the kernel does without memory. After `docker kill` no restart policy would apply."""
    process = int(twin.run(f"docker inspect --format '{{{{.State.Pid}}}}' {container}"))
    assert process
    twin.run(f"kill -KILL {process}")
    twin.eventually(f"test ! -e /proc/{process}")


def new_password(twin: Twin) -> None:
    old, twin.password = twin.password, f"{twin.password}-2"
    twin.run(f"""
        db psql -U $role -d $database -c "ALTER ROLE $role PASSWORD '$password'"
        sed -i s/{old}/$password/ .env init.sql
        {UP}""")


def dump_and_reload(twin: Twin) -> None:
    twin.run("db pg_dump -U $role -f /tmp/dump.sql $database")
    twin.write("after the dump")
    twin.run(f"""
        compose stop app
        db dropdb -U $role $database
        db createdb -U $role $database
        db psql -v ON_ERROR_STOP=1 -f /tmp/dump.sql -U $role $database
        {UP}""")


def dump_all_and_reload(twin: Twin) -> str:
    """Returns the errors, without those that the manual says to ignore."""
    twin.run("db pg_dumpall -U $superuser --clean > ~/all.sql")
    twin.write("after the dump")
    said = twin.run("db psql -U $superuser -d postgres < ~/all.sql 2>&1")
    errors = [line for line in said.splitlines() if "ERROR" in line]
    if twin.differs(Difference.ALL_RELOADED):
        own = ["haop", "template database", "monitor", "replicator", "rewinder"]
        own.append("session user")  # haop's superuser, as whom psql logs in once the owner's password has changed
        if twin.stack.superuser != "postgres":
            own.append('role "postgres"')  # haop has created it
        errors = [line for line in errors if not any(name in line for name in own)]
    if twin.differs(ProtectedDifference.ALL_DUMPED):
        errors = [line for line in errors if '"haop_' not in line]
        errors.remove("ERROR:  cannot drop a template database")  # haop's, which the message does not name
    return "\n".join(errors)


def stop_cluster(twin: Twin) -> None:
    twin.run("compose down")
    if twin.differs(Difference.CLUSTER_STOPPED):
        twin.restore_haops_folder()
        twin.run("haop down")
    twin.remedy(Difference.CLUSTER_STOPPED, "up")
    twin.run(UP)


def stop_all_containers(twin: Twin) -> None:
    twin.run("docker stop $(docker ps --quiet)")
    twin.remedy(Difference.CLUSTER_STOPPED, "up")
    twin.run(UP)


def down_with_volumes(twin: Twin) -> None:
    before = twin.rows()
    twin.run(f"compose down --volumes; {UP}")
    if twin.stack.data == "volume" and twin.differs(Difference.VOLUMES_REMOVED):
        assert twin.rows() == before
        twin.remedy(Difference.VOLUMES_REMOVED, "adopt --afresh")
    if twin.stack.data == "volume":
        twin.remedy(ProtectedDifference.OTHER_DATA, "protect --accept-data")


def git_checkout(twin: Twin) -> None:
    _change_files(twin, "git checkout --force installed")


def git_clean(twin: Twin) -> None:
    _change_files(twin, "git clean --force -d")


def git_clean_ignored(twin: Twin) -> None:
    _change_files(twin, "git clean --force -d -x" + "".join(f" --exclude /{name}" for name in UNTRACKED))


def _change_files(twin: Twin, command: str) -> None:
    """The owner notices lost lines only after the next start."""
    twin.run(command)
    if "haop" not in twin.run("cat ./*.y*ml") and twin.differs(Difference.LINES_LOST):
        twin.attempt(UP)
        assert twin.attempt("sql 'SELECT 1'").returncode, "a database has started beside the cluster"
        twin.remedy(Difference.LINES_LOST, "adopt db")
    twin.run(UP)


def new_image(twin: Twin) -> None:
    """The registry is shared, so the new image is another name of the same one, which can be pulled too."""
    image = twin.stack.image
    files = "image/Dockerfile" if twin.stack.build == "db" else COMPOSE_FILE
    twin.run(f"sed -i '0,/ {image}$/s|| library/{image}|' {files}; {UP} --build")
    if twin.differs(Difference.SERVICE_EDITED):
        assert "library/" not in twin.run(f"docker inspect --format '{{{{.Config.Image}}}}' {twin.server()}")


def rename(twin: Twin) -> None:
    """A named volume belongs to the project's name, so its owner keeps that name."""
    twin.run("compose down")
    twin.folder = twin.folder.rename(f"{twin.folder}x")
    if twin.stack.data == "volume":
        twin.run("echo COMPOSE_PROJECT_NAME=$project >> .env")
    else:
        twin.project = twin.folder.name
        if twin.differs(Difference.RENAMED):
            twin.run(f"{UP} db")
            twin.eventually("compose logs db | grep 'run haop up'")
    twin.remedy(Difference.RENAMED, "up")
    twin.run(UP)


def second_project(twin: Twin) -> None:
    """A copy of the folder for staging is started, emptied and removed. The original keeps its rows."""
    staging = "cd ~/staging; project=staging; compose+=' --project-name staging'"
    twin.run(f"""
        mkdir ~/staging; tar --create --exclude ./pg . | tar --extract --directory ~/staging
        {staging}; {OTHER_PORT}; {UP} db; {UP} --no-deps app""")
    empty = f"{staging}; sql 'DELETE FROM orders'"
    if twin.differs(Difference.SECOND_PROJECT):
        twin.eventually(f"{staging}; compose logs db | grep 'second project'")
        assert twin.attempt(empty).returncode
    else:
        twin.eventually(empty)
    twin.run(f"{staging}; compose down --volumes; rm -r ~/staging")


def cold_copy_and_its_restore(twin: Twin) -> None:
    data = twin.folder / "pg" if twin.stack.data == "bind" else twin.host.volume("shop_data")
    _stop_for_a_copy(twin)
    twin.run(f"tar --create --file ~/copy.tar --directory {data} .")
    if twin.stack.stop_with_stack == "no":
        twin.remedy(Difference.VOLUME_COPIED, "up")
    twin.run(UP)
    twin.write("after the copy")
    if isinstance(twin, ProtectedTwin):
        twin.await_protection()  # else the copy might lack no archived WAL
    _stop_for_a_copy(twin)
    if twin.stack.data == "bind":
        twin.run("rm -r pg; mkdir pg")
    twin.run(f"find {data} -mindepth 1 -delete; tar --extract --file ~/copy.tar --directory {data}")
    if twin.stack.stop_with_stack == "yes" and twin.differs(Difference.COPY_PUT_BACK):
        twin.run(f"{UP} db")
        twin.eventually("compose logs db | grep 'haop adopt --use-files'")
    twin.remedy(Difference.COPY_PUT_BACK, "adopt --use-files")
    twin.run(UP)
    twin.remedy(ProtectedDifference.OTHER_DATA, "protect --accept-data")


def _stop_for_a_copy(twin: Twin) -> None:
    twin.run("compose down")
    if twin.stack.stop_with_stack == "no":
        twin.remedy(Difference.VOLUME_COPIED, "down")


def reload_settings(twin: Twin) -> None:
    command = "compose exec -T --user postgres db pg_ctl reload"
    if twin.differs(Difference.DATA_DIRECTORY):
        assert twin.attempt(command).returncode
        command = "db psql -U $superuser -d $database -c 'SELECT pg_reload_conf()'"
    twin.run(command)


def reload_by_signal(twin: Twin) -> None:
    """After any `kill` the old engine ignores the restart policy, until the container has been started again."""
    before = twin.run("sql 'SELECT pg_conf_load_time()'")
    twin.run("compose kill --signal USR1 db; compose kill --signal HUP db; sql 'SELECT 1'")
    twin.eventually(f"""sql "SELECT pg_conf_load_time() > '{before}'" | grep t""")
    twin.run("compose stop; compose start")
