"""A container and its server before the adoption."""

from haop.application.adoption_record import Mount
from haop.clients.postgres.roles import verifier
from haop.steps.adoption.facts import OldContainer, OldDatabase, OldRole, OldServer

OLD = OldContainer(
    id="1",
    name="shop-db-1",
    image="postgres:17",
    service="db",
    stack="shop",
    running=True,
    restart="always",
    removed_when_stopped=False,
    managed_by_haop=False,
    user="",
    password="secret",
    environment={"PG_MAJOR": "17", "PGDATA": "/var/lib/postgresql/data", "POSTGRES_USER": "shop"},
    mounts=(Mount("shop_data", "/var/lib/postgresql/data"),),
    published={5432: ("0.0.0.0", 5432)},  # noqa: S104 - found
)
SERVER = OldServer(
    major=17,
    data="/var/lib/postgresql/data",
    port=5432,
    in_recovery=False,
    checksums=False,
    tls=False,
    bytes=2**20,
    databases=(OldDatabase("postgres", "shop", True), OldDatabase("shop", "shop", True)),
    roles=(OldRole("shop", True, True, verifier("secret")),),
    tablespaces=(),
    slots=(),
    receivers=0,
    settings={},
    rules=(),
    hba_weak_auth=False,
    free_bytes=2**40,
)
