"""The stack of a history: its dimensions, and its files."""

import random
from dataclasses import asdict, dataclass

import yaml

from tests.journeys.twins.hosts import APPLICATION, POSTGRES

DIMENSIONS = {
    "data": ("volume", "bind"),
    "role": ("postgres", "owner", "clerk"),  # clerk is no superuser, and haop cannot find its password
    "files": ("default", "option", "override"),  # started with -f; or the owner has an override file
    "build": ("none", "app", "db"),
    "health_check": ("yes", "no"),
    "libc": ("glibc", "musl"),
    "engine": ("old", "current"),
    "stop_with_stack": ("yes", "no"),
    "primary": ("db1", "db2"),  # at the first step; the owner's volume has the files of db1
    "copies_folder": ("no", "yes"),  # the application is built with `COPY . .`
    "releases": ("no", "yes"),  # it is deployed into a new folder now and then; only with its data in a volume
}
COMPOSE_FILE = "docker-compose.yml"
UNTRACKED = (".env", "init.sql", "pg")
_BLOCK = 4  # so many seeds have every value; eight consecutive ones contain a whole block


@dataclass(frozen=True, kw_only=True)
class Stack:
    data: str
    role: str
    files: str
    build: str
    health_check: str
    libc: str
    engine: str
    stop_with_stack: str
    primary: str
    copies_folder: str
    releases: str

    def __str__(self) -> str:
        return ",".join(f"{name}={value}" for name, value in asdict(self).items())

    @property
    def superuser(self) -> str:
        return "owner" if self.role == "owner" else "postgres"

    @property
    def database(self) -> str:
        return "postgres" if self.role == "postgres" else "sales"

    @property
    def image(self) -> str:
        return POSTGRES[self.libc]

    @property
    def compose(self) -> str:
        """The owner's command."""
        return f"docker compose -f {COMPOSE_FILE}" if self.files == "option" else "docker compose"

    def tracked_files(self) -> dict[str, str]:
        services = {"db": self._database(), "app": self._application()}
        files = {"start.sh": f"#!/bin/sh\n{self.compose} up -d\n", ".gitignore": "/" + "\n/".join(UNTRACKED) + "\n"}
        if built := services.get(self.build):
            files["image/Dockerfile"] = f"FROM {built.pop('image')}\nCOPY release /release\n"
            files["image/release"] = "1\n"
            built["build"] = "./image"
        if self.copies_folder == "yes":
            files |= {"Dockerfile": f"FROM {APPLICATION}\nCOPY . /app\n", ".dockerignore": "pg\n"}
            services["app"].pop("image", None)
            services["app"]["build"] = "."
        if self.files == "override":
            files["docker-compose.override.yml"] = "services:\n  db:\n    labels: {site: ours}\n"
        document = {"services": services}
        if self.data == "volume":
            document["volumes"] = {"data": {}}
        return {**files, COMPOSE_FILE: yaml.safe_dump(document, sort_keys=False)}

    def private_files(self, password: str) -> dict[str, str]:
        """The files with the application's password."""
        table = "CREATE TABLE orders (id serial PRIMARY KEY, note text UNIQUE); CLUSTER orders USING orders_pkey;\n"
        if self.role != "clerk":
            return {".env": f"PASSWORD={password}\n", "init.sql": table}
        role = f"CREATE ROLE clerk LOGIN CREATEDB PASSWORD '{password}'; ALTER DATABASE sales OWNER TO clerk;\n"
        return {".env": "PASSWORD=of-the-superuser\n", "init.sql": f"{role}SET ROLE clerk;\n{table}"}

    def _database(self) -> dict:
        source = "data" if self.data == "volume" else "./pg"
        target = "/var/lib/postgresql" if self.libc == "glibc" else "/var/lib/postgresql/data"
        variables = {"POSTGRES_PASSWORD": "${PASSWORD}", "RELEASE": "r1"}
        if self.role != "postgres":
            variables |= {"POSTGRES_USER": self.superuser, "POSTGRES_DB": self.database}
        service = {
            "image": self.image,
            "command": "postgres -c wal_level=logical",
            "restart": "unless-stopped",
            "environment": variables,
            "ports": ["127.0.0.1:5432:5432"],
            "volumes": [f"{source}:{target}", "./init.sql:/docker-entrypoint-initdb.d/init.sql:ro"],
        }
        if self.health_check == "yes":
            test = f"pg_isready -h 127.0.0.1 -U {self.role} -d {self.database}"
            service["healthcheck"] = {"test": test, "interval": "3s", "retries": 20}
        return service

    def _application(self) -> dict:
        variables = {"PGHOST": "db", "PGUSER": self.role, "PGDATABASE": self.database, "PGCONNECT_TIMEOUT": "10"}
        if self.role != "clerk":
            variables["PGPASSWORD"] = "${PASSWORD}"
        condition = "service_healthy" if self.health_check == "yes" else "service_started"
        return {
            "image": APPLICATION,
            "command": "sleep 1000000",
            "init": True,
            "restart": "unless-stopped",
            "environment": variables,
            "depends_on": {"db": {"condition": condition}},
        }


def drawn(seed: int) -> Stack:
    block, place = divmod(seed, _BLOCK)
    decks = {}
    for name, values in DIMENSIONS.items():
        chance = random.Random(f"{name} {block}")
        deck = [*values, *chance.sample(values, _BLOCK - len(values))]
        chance.shuffle(deck)
        decks[name] = deck
    decks["releases"][decks["data"].index("volume")] = "yes"
    chosen = {name: deck[place] for name, deck in decks.items()}
    if chosen["data"] == "bind":
        chosen["releases"] = "no"
    return Stack(**chosen)
