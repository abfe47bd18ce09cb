"""The stack of a history: its dimensions, and its files."""

from dataclasses import asdict, dataclass

import yaml

from tests.journeys.twins.hosts import APPLICATION, POSTGRES, SHIFTED_CLOCK

DIMENSIONS = {
    "step": ("protect", "adopt"),
    "store": ("s3", "sftp"),
    "postgres": ("17.10", "17", "18"),  # the incremental backups of 17.10 miss changes; only 17 has a clock to shift
    "data": ("own-volume", "shared-volume", "shared-folder"),  # a shared one has PGDATA beside uploads
    "after_loss": ("returns", "replaced"),  # the history goes on with the lost machine, or with the restored one
    "drill": ("off", "scheduled", "off"),  # the offsite drill costs a restore, and the answers must be true without it
    "image": ("stored", "stored", "excluded"),  # of the application; an excluded one is built again
}
COMPOSE_FILE = "compose.yaml"
FILES = "/files"  # the application has each mount of uploads in this folder, under the name by which haop knows it
_IMAGES = {"17.10": POSTGRES["musl"], "17": SHIFTED_CLOCK, "18": POSTGRES["glibc"]}
_SMALL = f"{POSTGRES['musl']}\nENTRYPOINT []"  # It has psql, and takes seconds to store.
_SHARED = {"shared-volume": "common", "shared-folder": "/srv/common"}


@dataclass(frozen=True, kw_only=True)
class Stack:
    step: str
    store: str
    postgres: str
    data: str
    after_loss: str
    drill: str
    image: str

    def __str__(self) -> str:
        return ",".join(f"{name}={value}" for name, value in asdict(self).items())

    def files(self) -> dict[str, str]:
        database = {
            "image": _IMAGES[self.postgres],
            # The server soon removes WAL that a slow archive lacks.
            "command": "postgres -c max_wal_size=32MB -c min_wal_size=32MB -c wal_keep_size=32MB",
            "restart": "unless-stopped",
            "environment": {"POSTGRES_USER": "shop", "POSTGRES_PASSWORD": "${PASSWORD}"},
        }
        application = {
            "build": "./image",
            "command": "sleep 1000000",
            "init": True,
            "restart": "unless-stopped",
            "environment": {"PGHOST": "db", "PGUSER": "shop", "PGPASSWORD": "${PASSWORD}", "PGCONNECT_TIMEOUT": "10"},
            "volumes": [f"photos:{FILES}/photos", f"./invoices:{FILES}/invoices"],
        }
        target = "/var/lib/postgresql" if self.postgres == "18" else "/var/lib/postgresql/data"
        source = _SHARED.get(self.data, "data")
        database["volumes"] = [f"{source}:{target}"]
        if self.data in _SHARED:
            database["environment"]["PGDATA"] = f"{target}/pgdata"
            application["volumes"].append(f"{source}:{FILES}/common")
        volumes = {name: {} for name in ("photos", source) if "/" not in name}
        return {
            COMPOSE_FILE: yaml.safe_dump({"services": {"db": database, "app": application}, "volumes": volumes}),
            ".env": "PASSWORD=the-first-password\n",
            "image/Dockerfile": f"FROM {_SMALL if self.image == 'stored' else APPLICATION}\nCOPY release /release\n",
        }
