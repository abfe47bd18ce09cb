"""The stacks of the server. Each application takes entries of a ledger by HTTP, and lists those that it has."""

import json
from dataclasses import dataclass, field

from tests.backup.files.other_databases import MARIADB
from tests.journeys.twins.hosts import POSTGRES

BUSYBOX, PYTHON, PROXY, MEDIAWIKI = "small:1", "python:3.15-slim", "proxy:1", "haop-test-mediawiki"
OLD_POSTGRES = "haop-test-postgres:14"
COMMITS, FILES, DUMPS = 90, 300, 3600  # the seconds of writes that the loss of the machine may cost
PORT = 8080

_LEDGER = """#!/bin/sh
if answer=$(if [ "$QUERY_STRING" ]; then {write}; else {read}; fi 2>&1); then status=200; else status=500; fi
printf 'Status: %s\\r\\n\\r\\n%s\\n' "$status" "$answer"
"""
_IN_FILES = _LEDGER.format(write='echo "$QUERY_STRING" >"/data/$QUERY_STRING"', read="cat /data/* /dev/null || true")
_PSQL = "/usr/local/bin/psql -XAtq postgres://postgres:secret@db/postgres -c"
_IN_POSTGRES = _LEDGER.format(
    write=f"""{_PSQL} "CREATE TABLE IF NOT EXISTS ledger (id serial, entry text); INSERT INTO ledger (entry)
        VALUES ('$QUERY_STRING')" """,
    read=f"{_PSQL} 'SELECT entry FROM ledger'",
)
_IN_SQLITE = """import http.server, sqlite3
database = sqlite3.connect("/data/ledger.db", autocommit=True)
database.executescript("PRAGMA journal_mode = wal; CREATE TABLE IF NOT EXISTS ledger (entry)")

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if entry := self.path.partition("?")[2]:
            database.execute("INSERT INTO ledger VALUES (?)", [entry])
        self.send_response(200)
        self.end_headers()
        self.wfile.write("\\n".join(row for row, in database.execute("SELECT * FROM ledger") if not entry).encode())

http.server.HTTPServer(("", 80), Handler).serve_forever()
"""
_HTTPD = ["/bin/busybox", "httpd", "-f", "-h", "/www"]
_SELDOM = {**MARIADB["healthcheck"], "interval": "15s"}
_WIKI_SETUP = """docker compose up --detach --wait db
docker compose run --rm --no-deps app php maintenance/run.php install --dbserver db --dbname wiki --dbuser wiki \\
    --dbpass of-wiki --confpath /settings --scriptpath '' --pass of-the-administrator Wiki Administrator
echo '$wgRateLimits = []; $wgJobRunRate = 0;' >>settings/LocalSettings.php"""


@dataclass(frozen=True)
class Stack:
    name: str
    loss: int  # see `COMMITS`
    services: dict = field(default_factory=dict)
    files: dict = field(default_factory=dict)
    before_start: str = ""
    run: str = ""  # starts a container without Compose

    @property
    def compose_file(self):
        volumes = {volume.partition(":")[0] for keys in self.services.values() for volume in keys.get("volumes", ())}
        services = {name: {"restart": "always", **keys} for name, keys in self.services.items()}
        document = {
            "services": services,
            "volumes": {name: {} for name in volumes if name[0] not in "./"},
            "networks": {"web": {"external": True}},
        }
        return json.dumps(document, indent=1)


def _app(name, image, command, volumes, **keys):
    networks = {"web": {"aliases": [name]}, "default": {}}
    return {"image": image, "entrypoint": command, "init": True, "volumes": volumes, "networks": networks, **keys}


def with_postgres(name, image=POSTGRES["musl"], loss=COMMITS):
    database = {"image": image, "environment": {"POSTGRES_PASSWORD": "secret"}}
    return Stack(
        name,
        loss,
        {
            "db": {**database, "volumes": ["database:/var/lib/postgresql/data"]},
            "app": _app(name, POSTGRES["musl"], _HTTPD, ["./www:/www:ro"], depends_on=["db"], stop_signal="SIGTERM"),
        },
        {"www/cgi-bin/ledger": _IN_POSTGRES},
    )


def with_files(name):
    app = _app(name, BUSYBOX, _HTTPD, ["./www:/www:ro", "uploads:/data"])
    return Stack(name, FILES, {"app": app}, {"www/cgi-bin/ledger": _IN_FILES})


SQLITE = Stack(
    "tasks",
    FILES,
    {"app": _app("tasks", PYTHON, ["python3", "/app.py"], ["./app.py:/app.py:ro", "./data:/data"])},
    {"app.py": _IN_SQLITE},
)
WIKI = Stack(
    "wiki",
    DUMPS,
    {
        "db": {**MARIADB, "healthcheck": _SELDOM, "volumes": ["database:/var/lib/mysql"]},
        "app": {
            "image": MEDIAWIKI,
            "init": True,
            "environment": {"MW_CONFIG_FILE": "/settings/LocalSettings.php"},
            "volumes": ["./settings:/settings", "images:/var/lib/mediawiki/images"],
            "networks": {"web": {"aliases": ["wiki"]}, "default": {}},
            "depends_on": ["db"],
        },
    },
    before_start=_WIKI_SETUP,
)
LONE = Stack(
    "paste",
    FILES,
    files={"www/cgi-bin/ledger": _IN_FILES},
    run=f"docker run --detach --name paste --init --restart always --network web --volume /srv/paste/www:/www:ro "
    f"--volume pastes:/data {BUSYBOX} {' '.join(_HTTPD)}",
)


def proxy(names):
    """HAProxy does not start while the first server's name is unknown; the others have `init-addr`."""
    late = " init-addr last,libc,none"
    backends = "".join(
        f"backend {name}\n  http-request replace-path ^/{name}(.*) \\1\n"
        f"  server app {name}:80 resolvers docker{late * (name != names[0])}\n"
        for name in names
    )
    settings = (
        "global\n  maxconn 100\n"
        "defaults\n  mode http\n  timeout connect 2s\n  timeout client 30s\n  timeout server 30s\n"
        "resolvers docker\n  nameserver dns 127.0.0.11:53\n"
        f"frontend web\n  bind :{PORT}\n  use_backend %[path,field(2,/)]\n{backends}"
    )
    service = {
        "image": PROXY,
        "command": ["/haproxy", "-W", "-f", "/settings/proxy"],
        "stop_signal": "SIGTERM",
        "ports": [f"{PORT}:{PORT}"],
        "networks": ["web"],
        "volumes": ["./settings:/settings:ro", "certificates:/data"],
    }
    return Stack("proxy", FILES, {"proxy": service}, {"settings/proxy": settings})


THREE = (with_postgres("shop"), with_files("photos"))
ADOPTED, OF_RELEASE, LATE = with_postgres("crm"), with_postgres("blog"), with_files("late")
TEN = (*THREE, ADOPTED, OF_RELEASE, WIKI, with_postgres("legacy", OLD_POSTGRES, DUMPS), SQLITE, LONE)
