"""The owner's edits of the database's service. Each checks its effect, and stays for the rest of the history."""

from collections.abc import Iterator
from contextlib import contextmanager

import psycopg
import yaml

from haop.application.markers import BEGIN
from haop.steps.adoption.rules import OWN_CONNECTIONS
from tests.journeys.twins.differences import Difference
from tests.journeys.twins.routines import UP, carry_edits
from tests.journeys.twins.stack import COMPOSE_FILE
from tests.journeys.twins.twin import CLUSTER, Twin

_FROM_HOST = "docker run --rm --network host --env PGPASSWORD=$password"
_COUNT = "application:1 psql -U $role -d $database -XAtc 'SELECT count(*) FROM orders'"


def publish_port_later(twin: Twin) -> str:
    with edited_service(twin) as service:
        del service["ports"]
    twin.write("without a port")
    twin.await_protection()
    return _publish_on_loopback(twin, 5432)


def change_port(twin: Twin) -> str:
    return _publish_on_loopback(twin, 23432)


def _publish_on_loopback(twin: Twin, port: int) -> str:
    with edited_service(twin) as service:
        service["ports"] = [f"127.0.0.1:{port}:5432"]
    return twin.run(f"{_FROM_HOST} {_COUNT} -h 127.0.0.1 -p {port}")


def open_port_to_other_machines(twin: Twin) -> None:
    """Publish the port on every address of the twin's host, which only this machine can reach."""
    with edited_service(twin) as service:
        service["ports"] = ["0.0.0.0:23433:5432"]
    address = f"postgresql://{twin.stack.role}@{twin.host.address}:23433/{twin.stack.database}?connect_timeout=30"
    with psycopg.connect(address, password=twin.password) as session:
        assert session.execute("SELECT host(inet_client_addr())").fetchall() == [(twin.host.gateway,)]


def mount_socket_folder(twin: Twin) -> str:
    with edited_service(twin) as service:
        service["volumes"].append("~/sockets-${COMPOSE_PROJECT_NAME}:/var/run/postgresql")
    return twin.run(f"{_FROM_HOST} --volume ~/sockets-$project:/sockets {_COUNT} -h /sockets")


def mount_folder_for_copy(twin: Twin) -> None:
    twin.run("mkdir -p import; echo imported > import/orders.csv")
    with edited_service(twin, named="mount /") as service:
        service["volumes"].append("./import:/import:ro")
    twin.run('''admin "COPY orders (note) FROM '/import/orders.csv'"''')


def mount_postgresql_conf(twin: Twin) -> None:
    (twin.folder / "postgresql.conf").write_text("listen_addresses = '*'\nmax_worker_processes = 12\n")
    with edited_service(twin, named="max_worker_processes = 12") as service:
        service["volumes"].append("./postgresql.conf:/etc/postgresql.conf:ro")
        service["command"] += " -c config_file=/etc/postgresql.conf"
    assert twin.run("sql 'SHOW max_worker_processes'") == "12"


def add_option_to_command(twin: Twin) -> None:
    """Raise a setting that a recovery needs too, and that is in no file of a backup."""
    with edited_service(twin, named="max_connections = 150") as service:
        service["command"] += " -c max_connections=150"
    own = OWN_CONNECTIONS if Difference.SERVICE_EDITED in twin.differences else 0
    assert twin.run("sql 'SHOW max_connections'") == str(150 + own)


def set_key(key: str, value: object, field: str, twin: Twin, *, named: str | None = None) -> str:
    """Set a key of the service, and return the field of `docker inspect` that it gives the server's container."""
    with edited_service(twin, named=named or key) as service:
        service[key] = value
    return twin.run(f"docker inspect --format '{{{{json .HostConfig.{field}}}}}' {twin.server()}").replace("=", ":")


def set_platform(twin: Twin) -> None:
    own = twin.run("docker version --format '{{.Server.Os}}/{{.Server.Arch}}'")
    with edited_service(twin, named="platform") as service:
        service["platform"] = own


def add_variable(twin: Twin) -> str:
    with edited_service(twin, named="variable REGION") as service:
        service["environment"]["REGION"] = "south $$east"
    return _variable(twin, "REGION")


def add_env_file(twin: Twin) -> str:
    (twin.folder / "db.env").write_text("TIER=gold\n")
    with edited_service(twin, named="variable TIER") as service:
        service["env_file"] = "db.env"
    return _variable(twin, "TIER")


def _variable(twin: Twin, name: str) -> str:
    """Return a variable of the server's processes."""
    copy = f"COPY variable FROM PROGRAM 'env | grep ^{name}='"
    return twin.run(f"""admin 'CREATE TEMPORARY TABLE variable (value text)' "{copy}" 'TABLE variable'""")


def set_time_zone(twin: Twin) -> str:
    with edited_service(twin) as service:
        service["environment"]["TZ"] = "America/Bogota"
    return twin.run("db date +%z; sql 'SHOW timezone'")


def rebuild_under_same_tag(twin: Twin) -> None:
    twin.run(f"""
        mkdir -p ~/patched; echo patched > ~/patched/patch
        printf 'FROM {twin.stack.image}\\nCOPY patch /patch\\n' > ~/patched/Dockerfile
        docker build --tag {twin.stack.image} ~/patched
        {UP} --build
        docker image prune --force""")
    carry_edits(twin, "the image")
    assert twin.eventually('''admin "SELECT pg_read_file('/patch')"''') == "patched"


def build_image_with_extension(twin: Twin) -> None:
    """Preload a library that the image of the first backup lacks: auto_explain under another name."""
    (twin.folder / "image").mkdir(exist_ok=True)
    (twin.folder / "image/extended").write_text(
        f'FROM {twin.stack.image}\nRUN cd "$(pg_config --pkglibdir)" && cp auto_explain.so added.so\n'
    )
    with edited_service(twin, "--build", named="shared_preload_libraries") as service:
        service.pop("image", None)
        service["build"] = {"context": "./image", "dockerfile": "extended"}
        service["command"] += " -c shared_preload_libraries=added"
    assert twin.run("sql 'SHOW auto_explain.log_format'") == "text"


def reformat_yaml(twin: Twin) -> None:
    """Rewrite each YAML file that Git does not ignore, as prettier or yq do: another indentation, and no comments."""
    for name in twin.run("git ls-files --cached --others --exclude-standard '*.yml' '*.yaml'").splitlines():
        file = twin.folder / name
        file.write_text(yaml.safe_dump(yaml.safe_load(file.read_text()), indent=4, sort_keys=False))
    twin.run(UP)


def move_to_private_network(twin: Twin) -> None:
    with _edited_file(twin, named="left the default network") as document:
        document["networks"] = {"private": {"internal": True}}
        document["services"]["db"].update(networks=["private"], ports=[])
        document["services"]["app"]["networks"] = ["default", "private"]
    members = twin.run("docker ps --filter network=${project}_default --format '{{.Names}}'")
    assert members == f"{twin.project}-app-1"


def rename_service(twin: Twin) -> None:
    twin.service = "store"
    twin.run(f"sed -i 's/\\bdb\\b/{twin.service}/' ./*.yml; {UP} --remove-orphans")


@contextmanager
def edited_service(twin: Twin, option: str = "", *, named: str = "", is_deployed: bool = True) -> Iterator[dict]:
    with _edited_file(twin, option, named=named, is_deployed=is_deployed) as document:
        yield document["services"]["db"]


@contextmanager
def _edited_file(twin: Twin, option: str = "", *, named: str = "", is_deployed: bool = True) -> Iterator[dict]:
    """Yield the Compose file's content; then apply it, and commit it so that `git clean` keeps the mounted files.

    `named` are the words with which `haop status` names the edit, if it does not reach the nodes by itself.
    """
    file = twin.folder / COMPOSE_FILE
    own, marker, override = file.read_text().partition(BEGIN)
    document = yaml.safe_load(own)
    yield document
    file.write_text(yaml.safe_dump(document, sort_keys=False) + marker + override)
    if not is_deployed:
        return
    twin.run(f"git add --all . ':!{CLUSTER}'; git commit --allow-empty --message Edit; {UP} {option}")
    twin.eventually("sql 'SELECT 1'")
    if named:
        carry_edits(twin, named)
