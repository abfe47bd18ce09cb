"""The result of `haop dsn`."""

from collections.abc import Iterator
from itertools import chain

from haop.addons.connect.formats import Target, remarks
from haop.cli.output import Result, styled, verbatim
from haop.core.cluster import Cluster


def result(
    cluster: Cluster, target: Target, text: str, *, form: str, origin: str, read: bool, database: str, script: bool
) -> Result:
    """Return the connection string, and on standard error what else a client needs."""
    document = {
        "schema": "haop.dsn/1",
        "format": form,
        "dsn": text,
        "user": target.user,
        "database": target.database,
        "hosts": [{"host": host.host, "port": host.port} for host in target.hosts],
        "read": read,
        "from": origin,
        "root_certificate": target.ca,
        "password": target.password,
    }
    notes = chain(
        _login_remarks(cluster, target, database),
        _dsn_remarks(target, form, origin),
        _script_remarks(cluster, target) if script else (),
    )
    return Result(chain([verbatim(text)], (styled(note, "dim", err=True) for note in notes)), document)


def _script_remarks(cluster: Cluster, target: Target) -> Iterator[str]:
    hosts = cluster.project.spec.hosts
    if (host := target.hosts[0].host).startswith("127."):
        yield f"{host} works only on a machine of the cluster; for others, set listen and allow under [endpoint]"
    elif not target.direct:
        yield "that machine's address must be in allow under [endpoint] in haop.toml"
        if hosts and len(hosts.machines) > 1:
            others = ", ".join(each.address for each in hosts.machines[1:])
            yield f"this address is lost with its host; {others} also work"
    elif hosts and hosts.allow is not None:
        yield "unless that machine is a host, its address must be in allow under [patroni] in haop.toml"


def _login_remarks(cluster: Cluster, target: Target, database: str) -> Iterator[str]:
    spec, role = cluster.project.spec, target.user
    if target.password is None:
        yield f"the password is {spec.password_key(role)} in .env; to include it: --show-password"
    if spec.database_and_role(database, None)[1] != role:
        yield f'{role} does not own {database}, so it needs: GRANT CONNECT ON DATABASE "{database}" TO "{role}"'


def _dsn_remarks(target: Target, form: str, origin: str) -> Iterator[str]:
    yield from remarks(target, form)
    if target.ca and origin == "network":
        yield f"haop's services have the certificate at {target.ca}; in other containers, mount .haop/tls/ca.crt there"
