"""Real drivers connect with the output of `haop dsn`; docs/connect.md has the results."""

import re
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import quote

import pytest

from haop.addons.connect.dsn import ROUTES
from haop.addons.connect.formats import DISABLE_PREPARE
from haop.core.cluster import Cluster
from haop.core.project import certificates, load
from tests import support
from tests.addons.drivers.programs import DRIVERS, READ, Client, Driver, client, lost, prepare, require_drivers
from tests.addons.pooler.support import pooler_table
from tests.conftest import MAJORS, Haop, require

PAGE = Path(__file__).parents[3] / "docs" / "connect.md"
# Special in a URL, in libpq's strings, in a shell, in YAML or in ERB.
PASSWORD = "p@ss/w%rd+ &=?#'x<%:$"
REPEATS = 8  # psycopg and JDBC prepare a statement after its fifth use
Clients = dict[tuple[Driver, str], Client]


@pytest.fixture(scope="module", params=MAJORS, ids=["tls", "plain"])
def shop(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """The system's build of the oldest version has TLS; the wheel's build of the newest has none."""
    require_drivers()
    with support.folder() as folder:
        root = support.make_project(folder / "shop", postgres=require(request.param), endpoint=True).project.root
        config, env = root / "haop.toml", root / ".env"
        config.write_text(config.read_text() + pooler_table("local"))
        env.write_text(re.sub("(?m)^DATABASE_PASSWORD=.*", f'DATABASE_PASSWORD="{PASSWORD}"', env.read_text()))
        with support.running(Cluster.of(load(root))) as cluster:
            prepare(cluster)
            yield cluster


def dsn(haop: Haop, cluster: Cluster, driver: Driver, route: str, *options: str) -> str | None:
    """The output of `haop dsn`, or None if it refuses the route; its hint must then name a route that works."""
    asked = ("-C", str(cluster.project.root), "dsn", "--show-password", "--format", driver.form, *options)
    done = haop(*asked, "--route", route)
    if done.code == 0:
        return done.out.rstrip("\n")
    assert (done.code, done.out) == (2, "")
    assert haop(*asked, "--route", re.findall(r"--route (\w+)", done.err)[0]).code == 0
    return None


def start(stack: ExitStack, haop: Haop, cluster: Cluster, *options: str) -> Clients:
    """Start a client of each driver on each route, with the setting that `haop dsn` names for the pooler."""
    return {
        (driver, route): stack.enter_context(
            client(driver, address, label=route, unprepared=route == "pooler" and driver.form in DISABLE_PREPARE)
        )
        for driver in DRIVERS
        for route in ROUTES
        if (address := dsn(haop, cluster, driver, route, *options))
    }


def errors(clients: Clients) -> dict[str, list[str]]:
    return {each.name: each.errors for each in clients.values() if each.errors}


def table(reads_from_standby: dict[tuple[Driver, str], bool]) -> str:
    """The table of docs/connect.md; that page explains the footnote numbers."""

    def cell(driver: Driver, route: str) -> str:
        if (driver, route) not in reads_from_standby:
            return "no"
        setting = " (1)" if route == "pooler" and driver.form in DISABLE_PREPARE else ""
        return ("yes" if reads_from_standby[driver, route] else "yes (2)") + setting

    rows = [("driver", "`--format`", "`--route` to use", *ROUTES), ("---",) * (3 + len(ROUTES))]
    for driver in DRIVERS:
        best = next(route for route in ROUTES if (driver, route) in reads_from_standby)
        rows.append((driver.name, f"`{driver.form}`", f"`{best}`", *(cell(driver, route) for route in ROUTES)))
    return "".join(f"| {' | '.join(row)} |\n" for row in rows)


def test_each_format_reads_and_writes_after_a_switchover_as_the_manual_says(haop: Haop, shop: Cluster) -> None:
    assert support.primary_of(shop) == "db1", "a driver that takes the first host does not read from the standby"
    with ExitStack() as stack:
        readers = start(stack, haop, shop, "--read")
        reads_from_standby = {key: reader.attempt(READ) == "db2" for key, reader in readers.items()}
        assert not errors(readers)
    with ExitStack() as stack:
        writers = start(stack, haop, shop)
        for _ in range(REPEATS):
            nodes = {writer.write() for writer in writers.values()}
        assert (errors(writers), nodes) == ({}, {"db1"})
        assert haop("-C", str(shop.project.root), "switchover", "--yes").code == 0
        for writer in writers.values():
            writer.write()  # its session may have ended
            writer.errors.clear()
        for _ in range(REPEATS):
            nodes = {writer.write() for writer in writers.values()}
        assert (errors(writers), nodes) == ({}, {"db2"})
        assert not lost(shop, [*writers.values()])
    expected = table(reads_from_standby)
    assert f"\n\n{expected}\n" in PAGE.read_text(), f"docs/connect.md must have:\n{expected}"


@pytest.mark.parametrize("shop", MAJORS[:1], ids=["tls"], indirect=True)
def test_each_format_rejects_a_certificate_of_another_ca(haop: Haop, shop: Cluster, folder: Path) -> None:
    """A driver may silently ignore a parameter."""
    ours, other = str(shop.project.tls / "ca.crt"), str(certificates.authority(folder, "other"))
    for driver in DRIVERS:
        address = dsn(haop, shop, driver, "endpoint").replace(ours, other)
        with client(driver, address.replace(quote(ours, safe=""), quote(other, safe=""))) as misled:
            assert misled.attempt(READ) is None, driver.name
            assert re.search("certificat", misled.errors[0], re.IGNORECASE), (driver.name, misled.errors)


def test_up_prints_the_endpoint_first(haop: Haop, shop: Cluster) -> None:
    root = ("-C", str(shop.project.root))
    printed = [haop(*root, "dsn", "--route", route).out.strip() for route in ("endpoint", "pooler")]
    assert [line.strip() for line in haop(*root, "up").out.splitlines()[-2:]] == printed
