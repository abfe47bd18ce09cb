"""The owner's routines that copy the stack's folder or its data to another place."""

from tests.journeys.twins import routines
from tests.journeys.twins.differences import Difference
from tests.journeys.twins.routines import OTHER_PORT, UP
from tests.journeys.twins.twin import CLUSTER, Twin


def copy_data_from_container(twin: Twin) -> None:
    """Copy the data directory with `--volumes-from` and with `cp`, and start the plain image on the copy."""
    before = twin.rows()
    twin.run(f"""
        data=$(db printenv PGDATA)
        compose stop db
        mkdir ~/by-tar
        docker run --rm --log-driver none --volumes-from $project-db-1 application:1 tar -cC $data . | tar -xC ~/by-tar
        docker cp $project-db-1:$data ~/by-cp
        diff --recursive ~/by-tar ~/by-cp
        compose start db
        docker run --detach --name copy --volume ~/by-tar:/copy --env PGDATA=/copy {twin.stack.image}""")
    copied = twin.eventually("docker exec copy psql -U $role $database -XAtc 'SELECT note FROM orders ORDER BY id'")
    assert copied.splitlines() == before
    twin.run("docker rm --force --volumes copy; rm -r ~/by-tar ~/by-cp")


def clone_and_start(twin: Twin) -> str:
    """Commit all files, and start a clone with an empty database. Return its containers and its roles."""
    clone = "cd ~/clone; project=clone; compose+=' --project-name clone'"
    twin.run(f"""
        git add --all; git commit --allow-empty --message Save
        git clone . ~/clone; cp .env init.sql ~/clone
        {clone}; {OTHER_PORT}; {UP}""")
    assert twin.eventually(f"{clone}; sql 'SELECT count(*) FROM orders'") == "0"
    return twin.run(f"""
        {clone}; compose ps --services | sort; sql 'SELECT rolname FROM pg_roles ORDER BY 1'
        compose down --volumes; rm -r ~/clone""")


def deploy_release(twin: Twin) -> None:
    """Commit all files, check them out into a new folder, and start the stack there. The former folder stays."""
    releases = twin.host.folder / "releases"
    release = releases / str(len([*releases.glob("*")])) / twin.folder.name
    twin.run(f"""
        git add --all; git commit --allow-empty --message Release
        git clone . {release}; cp .env init.sql {release}""")
    twin.folder = release
    twin.run(f"{UP} --build; {UP} --force-recreate --no-deps app")  # A release has new code.
    if twin.differs(Difference.RENAMED):
        twin.remedy(Difference.RENAMED, "up")
        twin.run(UP)


def move_within_machine(twin: Twin) -> None:
    _pack(twin)
    _unpack(twin)


def move_to_new_machine(twin: Twin) -> None:
    """Move to a host that has only images and the backup disk. The stack must work before haop is started there."""
    if has_haop := bool(twin.differences):
        twin.restore_haops_folder()
    _pack(twin)
    twin.run("""
        docker ps --all --quiet | xargs --no-run-if-empty docker rm --force
        docker volume ls --quiet | xargs --no-run-if-empty docker volume rm
        docker images --format '{{.Repository}}:{{.Tag}}' | sed -n '/haop-guard/d; /^haop/p' | xargs -r docker rmi
        docker network prune --force""")
    twin.run("mkdir -p ~/.local/state/haop; rm -rf ~/former-machine; mv ~/.local/state/haop ~/former-machine")
    routines.reboot_without_home(twin)
    _unpack(twin)
    twin.write("on the new machine")
    if has_haop:
        _fetch_private_folder(twin)
        twin.exceptions.append("haop up")
        twin.run("haop up --yes")


def _fetch_private_folder(twin: Twin) -> None:
    """Follow the hint of haop if the archive had only links to its secrets."""
    if (link := twin.folder / CLUSTER / ".env").is_symlink():
        refused, private = twin.attempt("haop up --yes"), link.readlink().parent
        assert (refused.returncode, str(private) in refused.stderr) == (2, True), refused.stderr
        twin.exceptions.append("the private folder")
        twin.run(f"mkdir -p {private.parent}; cp -a ~/former-machine/{private.name} {private}")


def _pack(twin: Twin) -> None:
    """Put the folder and the volume into archives, and delete both."""
    twin.run("compose down; tar --create --file ~/folder.tar .; rm -r $PWD")
    twin.folder = twin.folder.parent / "moved" / twin.folder.name
    twin.folder.mkdir(parents=True)
    if twin.stack.data == "volume":
        twin.run(f"{_tar_in_volume('-c')} .; docker volume rm shop_data")


def _unpack(twin: Twin) -> None:
    twin.run("tar --extract --file ~/folder.tar; compose create")
    if twin.stack.data == "volume":
        twin.run(_tar_in_volume("-x"))
    twin.run(UP)


def _tar_in_volume(mode: str) -> str:
    return f"docker run --rm -v shop_data:/data -v ~/archives:/to application:1 tar {mode} -f /to/data.tar -C /data"
