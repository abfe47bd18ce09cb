"""What fifteen public Compose files need of their machine.

Each description has the mounts, networks, secrets and limits of its source, under names of our own. Services that need
nothing further are left out, and each PostgreSQL is the small one of the hosts' registry.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from tests.core.compose.current_engine import REGISTRY
from tests.journeys.twins.hosts import POSTGRES

type Keys = dict[str, Any]

# The hosts' registry has no image below this name, so a restore has to load each one from the store.
STAND_INS = f"{REGISTRY}/dropped"
BASE, REDIS = f"{STAND_INS}/base", f"{STAND_INS}/redis"
# haop's dumps need this program. Alpine has it, but Debian's BusyBox, of which the stand-ins are made, does not.
PRINTENV = '#!/bin/sh\nenv | sed -n "s/^$1=//p" | grep ^\n'
_DATA = "/var/lib/postgresql/data"
_SOCKET = "/var/run/docker.sock"
_CLOCK = "/etc/localtime:/etc/localtime:ro"
_LOGIN = {"POSTGRES_USER": "owner", "POSTGRES_PASSWORD": "of-the-owner"}
_LOGIN_FILE = "".join(f"{name}={value}\n" for name, value in _LOGIN.items())
_ALWAYS, _UNLESS_STOPPED = {"restart": "always"}, {"restart": "unless-stopped"}
_HARDENED = {"security_opt": ["no-new-privileges:true"]}
_HEALTHY_DB = {"db": {"condition": "service_healthy"}}


@dataclass(frozen=True, kw_only=True)
class Stack:
    """haop protects the service `db`. Each PostgreSQL has the user `owner`."""

    name: str
    source: str  # It is a repository on GitHub, and a path in it.
    services: Mapping[str, Keys]
    declared: Keys = field(default_factory=dict)  # These top-level keys join the services and their named volumes.
    compose_file: str = "compose.yaml"
    subfolder: str = ""
    files: Mapping[str, str | Keys] = field(default_factory=dict)
    with_copied_secrets: tuple[str, ...] = ()  # Only Compose can create these services.
    exported: Mapping[str, str] = field(default_factory=dict)  # No file has these variables.
    preparation: str = ""
    compose_options: str = ""
    up_options: str = ""
    before_snapshot: Mapping[str, str] = field(default_factory=dict)  # haop cannot save these services by itself.

    @property
    def document(self) -> Keys:
        mounts = (mount for keys in self.services.values() for mount in keys.get("volumes", ()))
        sources = (mount.partition(":")[0] for mount in mounts if isinstance(mount, str))
        volumes = {source: {} for source in sources if source[0].isalpha()}
        return {"services": self.services, "volumes": volumes, **self.declared}


def _app(image: str | None, *volumes: str | Keys, program: str = "serve", **keys: Any) -> Keys:
    """Return a service whose program gets the target of each mount that it may write."""
    writable = (mount for mount in volumes if not str(mount).endswith((":ro", ",ro")))
    targets = [mount["target"] if isinstance(mount, dict) else _target(mount) for mount in writable]
    named = {"image": f"{STAND_INS}/{image}"} if image else {}
    return {**named, "command": [program, *targets], "volumes": [*volumes], **keys}


def _target(mount: str) -> str:
    return next(part for part in reversed(mount.split(":")) if part.startswith("/"))


def _postgres(source: str, *volumes: str, target: str = _DATA, **keys: Any) -> Keys:
    login = {} if "env_file" in keys else {"environment": _LOGIN}
    return {"image": POSTGRES["musl"], "volumes": [f"{source}:{target}", *volumes], **login, **keys}


def _redis(source: str | None = None, **keys: Any) -> Keys:
    """Without a source, the data are in the image's anonymous volume."""
    return {"image": REDIS, "volumes": [f"{source}:/data"] if source else [], **keys}


def _check(*command: str) -> Keys:
    return {"healthcheck": {"test": ["CMD", *command], "interval": "5s", "retries": 30, "start_period": "20s"}}


def _build_context(folder: str, dockerfile: str = "Dockerfile") -> dict[str, str]:
    """Only the first host has the base, so no restore can build this image again."""
    text = f"FROM {BASE} AS released\nARG EDITION\nRUN head -c 8 /dev/urandom | sha256sum | cut -c -8 >/release\n"
    return {f"{folder}/{dockerfile}": text}


def _limits(memory: str, cpus: str) -> Keys:
    return {"deploy": {"resources": {"limits": {"memory": memory, "cpus": cpus}, "reservations": {"memory": "32m"}}}}


def _secrets(names: Sequence[str]) -> tuple[Keys, dict[str, str]]:
    """Return the top-level key for secrets in files, and those files."""
    files = {f"secrets/{name}": "owner" if name == "user" else f"the-{name}-secret" for name in names}
    return {"secrets": {name: {"file": f"secrets/{name}"} for name in names}}, files


_DB_CHECK, _REDIS_CHECK = _check("pg_isready", "--host=127.0.0.1", "--username=owner"), _check("redis-cli", "ping")
_APP_CHECK = _check("test", "-s", "/release")


def _immich() -> Stack:
    """The project and its containers have fixed names, and `.env` names the folders of the photos and the database."""
    shared = {"env_file": [".env"], **_ALWAYS}
    login = {"POSTGRES_USER": "${LOGIN}", "POSTGRES_PASSWORD": "${PASSWORD}", "POSTGRES_INITDB_ARGS": "-k"}
    return Stack(
        name="immich",
        source="immich-app/immich: docker/docker-compose.yml",
        compose_file="docker-compose.yml",
        declared={"name": "photos"},
        files={".env": "PHOTOS=./library\nDATABASE=./database\nLOGIN=owner\nPASSWORD=of-the-owner\n"},
        services={
            "db": _postgres("${DATABASE}", container_name="photos_db", environment=login, shm_size="128mb", **_ALWAYS),
            "queue": _redis(container_name="photos_queue", **_REDIS_CHECK, **_ALWAYS),
            "web": _app(
                "web:${RELEASE:-stable}",
                "${PHOTOS}:/photos",
                _CLOCK,
                container_name="photos_web",
                ports=["2283:2283"],
                depends_on=["db", "queue"],
                **shared,
            ),
            "faces": _app("faces:${RELEASE:-stable}", "models:/cache", container_name="photos_faces", **shared),
        },
    )


def _authentik() -> Stack:
    """Two secrets are required, and here come from the shell. The worker has Docker's socket."""
    folders = ("./media:/media", "./templates:/templates")
    shared = {
        "environment": {"KEY": "${SIGNING_KEY:?}", "PASSWORD": "${PASSWORD}"},
        "env_file": [".env"],
        "depends_on": {**_HEALTHY_DB, "queue": {"condition": "service_healthy"}},
        **_UNLESS_STOPPED,
    }
    login = {"POSTGRES_USER": "${LOGIN:-owner}", "POSTGRES_PASSWORD": "${PASSWORD:?}"}
    return Stack(
        name="authentik",
        source="goauthentik/authentik: docker-compose.yml",
        files={".env": "WEB_PORT=9001\n"},
        exported={"SIGNING_KEY": "a key with $ and ' in it", "PASSWORD": "of-the-owner"},
        services={
            "db": _postgres("rows", environment=login, env_file=[".env"], **_DB_CHECK, **_UNLESS_STOPPED),
            "queue": _redis("jobs", command="redis-server --save 60 1", **_REDIS_CHECK, **_UNLESS_STOPPED),
            "web": _app("identity", *folders, ports=["${WEB_PORT:-9000}:9000"], **shared),
            "worker": _app("identity", *folders, "./keys:/keys", f"{_SOCKET}:{_SOCKET}", user="root", **shared),
        },
    )


def _mastodon() -> Stack:
    """The database trusts everybody on an internal network, and all data are in the Compose folder."""
    inner = {"networks": ["inner"], **_ALWAYS}
    outer = {"networks": ["outer", "inner"], "env_file": ".env.live", "depends_on": ["db", "queue"], **_APP_CHECK}
    trust = {"POSTGRES_USER": "owner", "POSTGRES_HOST_AUTH_METHOD": "trust"}
    return Stack(
        name="mastodon",
        source="mastodon/mastodon: docker-compose.yml",
        declared={"networks": {"outer": {}, "inner": {"internal": True}}},
        files={".env.live": "DOMAIN=social.example\n"},
        services={
            "db": _postgres("./rows", environment=trust, shm_size="256mb", **_DB_CHECK, **inner),
            "queue": _redis("./jobs", **_REDIS_CHECK, **inner),
            "web": _app("social", "./public/media:/media", ports=["127.0.0.1:3000:3000"], **outer, **_ALWAYS),
            "stream": _app("stream", ports=["127.0.0.1:4000:4000"], **outer, **_ALWAYS),
            "worker": _app("social", "./public/media:/media", **outer, **_ALWAYS),
        },
    )


def _netbox() -> Stack:
    """Two services build one image from the Compose folder. Redis has an append-only file, and nothing restarts."""
    mounts = ("./settings:/etc/inventory:ro", "static:/static", "media:/media", "reports:/reports:ro")
    built = {"build": {"context": ".", "args": ["EDITION=${EDITION-main}"]}, "env_file": "app.env"}
    return Stack(
        name="netbox",
        source="netbox-community/netbox-docker: docker-compose.yml",
        files={"app.env": "KEY=of-the-inventory\n", "db.env": _LOGIN_FILE, **_build_context(".")},
        # Two builds at once would compete for the image's name.
        preparation="docker compose build web",
        services={
            "db": _postgres("rows", env_file="db.env"),
            "queue": _redis("jobs", command="redis-server --appendonly yes"),
            "web": _app("inventory", *mounts, depends_on=["db", "worker"], **built),
            "worker": _app("inventory", *mounts, depends_on=["queue"], **built),
            "proxy": _app("proxy", "static:/static:ro", ports=["8080"], depends_on=["web"]),
        },
    )


def _mattermost() -> Stack:
    """The database's root is read-only, and `.env` has the paths, the restart policy and variables without a value."""
    names = ("config", "data", "logs", "plugins", "client/plugins", "index")
    paths = {name: name.upper().replace("/", "_") for name in names}
    settings = "".join(f"{variable}=./volumes/app/{name}\n" for name, variable in paths.items())
    shared = {"restart": "${RESTART}", "pids_limit": 100, **_HARDENED}
    return Stack(
        name="mattermost",
        source="mattermost/docker: docker-compose.yml",
        files={
            ".env": f"{_LOGIN_FILE}{settings}ROWS=./volumes/db/rows\nRESTART=unless-stopped\nFROZEN=false\nTZ=UTC\n"
        },
        services={
            "db": _postgres(
                "${ROWS}",
                environment=["TZ", *_LOGIN],
                read_only=True,
                tmpfs=["/tmp", "/var/run/postgresql"],  # noqa: S108 - in a container
                **shared,
            ),
            "chat": _app(
                "chat",
                *(f"${{{variable}}}:/chat/{name}:rw" for name, variable in paths.items()),
                environment=["TZ", "SITE"],
                user="2000:2000",
                read_only="${FROZEN}",
                tmpfs=["/tmp"],  # noqa: S108 - in a container
                mem_limit="256m",
                mem_reservation="64m",
                depends_on=["db"],
                **shared,
            ),
        },
    )


def _zulip() -> Stack:
    """An override file declares the secrets, from which the database and Redis read their passwords."""
    names = ("database", "queue", "broker", "signing")
    declared, files = _secrets(names)
    login = {"POSTGRES_USER": "owner", "POSTGRES_PASSWORD_FILE": "/run/secrets/database"}
    override = {"secrets": {**declared["secrets"], "mail": {"environment": "MAIL_PASSWORD"}}}
    return Stack(
        name="zulip",
        source="zulip/docker-zulip: compose.yaml",
        with_copied_secrets=("chat",),
        files={**files, **_build_context("."), "compose.override.yaml": override, ".env": "MAIL_PASSWORD=of-mail\n"},
        services={
            "db": _postgres("rows", environment=login, secrets=["database"], attach=False, **_UNLESS_STOPPED),
            "queue": _redis(
                "jobs",
                command=["sh", "-euc", 'exec redis-server --requirepass "$$(cat $$REDIS_PASSWORD_FILE)"'],
                environment={"REDIS_PASSWORD_FILE": "/run/secrets/queue"},
                secrets=["queue"],
                **_UNLESS_STOPPED,
            ),
            "broker": _app("rabbitmq", "messages:/var/lib/broker:rw", secrets=["broker"], **_UNLESS_STOPPED),
            "chat": _app(
                "chat",
                "uploads:/data:rw",
                build={"context": "."},
                secrets=[*names, "mail"],
                ports=[{"name": "web", "target": 80, "published": 80, "app_protocol": "http"}],
                ulimits={"nofile": {"soft": 4000, "hard": 8000}},
                depends_on=["db", "queue", "broker"],
                **_UNLESS_STOPPED,
            ),
        },
    )


def _plausible() -> Stack:
    """haop cannot dump ClickHouse. The application takes optional variables, of which the shell has one."""
    return Stack(
        name="plausible",
        source="plausible/community-edition: compose.yml",
        compose_file="compose.yml",
        files={".env": "SITE=https://visits.example\n", "events/quiet.xml": "<quiet/>\n"},
        exported={"VAULT_KEY": "only-in-the-shell"},
        before_snapshot={"events": "cat /var/lib/events/upload-* >/var/lib/events/dump"},
        services={
            "db": _postgres("rows", **_DB_CHECK, **_ALWAYS),
            "events": _app(
                "clickhouse",
                "events:/var/lib/events",
                "event-logs:/var/log/events",
                "./events/quiet.xml:/etc/events/quiet.xml:ro",
                program="clickhouse-server",
                ulimits={"nofile": {"soft": 8000, "hard": 8000}},
                **_APP_CHECK,
                **_ALWAYS,
            ),
            "web": _app(
                "visits",
                "state:/var/lib/visits",
                environment=["SITE=${SITE}", "VAULT_KEY", "MAIL_HOST", "MAIL_PASSWORD"],
                depends_on={**_HEALTHY_DB, "events": {"condition": "service_healthy"}},
                **_ALWAYS,
            ),
        },
    )


def _nextcloud() -> Stack:
    """Services share volumes with SELinux options. The proxy is built, has no image name, and reads Docker's socket."""
    front = {"networks": ["front"], **_ALWAYS}
    return Stack(
        name="nextcloud",
        source="nextcloud/docker: .examples/docker-compose/with-nginx-proxy/postgres/fpm/compose.yaml",
        declared={"networks": {"front": {}}},
        files={"db.env": _LOGIN_FILE, "web/site.conf": "a site\n", **_build_context("proxy")},
        services={
            "db": _postgres("rows", target=f"{_DATA}:Z", env_file=["db.env"], **_ALWAYS),
            "cache": _redis(**_ALWAYS),
            "app": _app("cloud", "site:/var/www:z", env_file=["db.env"], depends_on=["db", "cache"], **_ALWAYS),
            "cron": _app("cloud", "site:/var/www:z", entrypoint="env", depends_on=["db"], **_ALWAYS),
            "web": _app(
                "web",
                "./web/site.conf:/etc/site.conf:ro",
                "site:/var/www:z,ro",
                environment=["PUBLIC_NAME="],
                networks=["front", "default"],
                **_ALWAYS,
            ),
            "proxy": _app(
                None,
                "certificates:/certificates:z,ro",
                f"{_SOCKET}:/engine.sock:z,ro",
                build="./proxy",
                ports=["80:80", "443:443"],
                labels=["org.example.is-proxy"],
                **front,
            ),
            "acme": _app("acme", "certificates:/certificates:z", "account:/etc/acme:z", depends_on=["proxy"], **front),
        },
    )


def _zabbix() -> Stack:
    """One profile runs and one does not. Both networks have subnets, and a container that has ended mounts PGDATA."""
    declared, files = _secrets(("user", "database"))
    rows = "./state/var/lib/postgresql/data"
    login = "POSTGRES_USER_FILE=/run/secrets/user\nPOSTGRES_PASSWORD_FILE=/run/secrets/database\n"
    shared = {"env_file": [".env_db"], "secrets": ["user", "database"], "stop_grace_period": "30s"}
    options = {"driver": "bridge", "driver_opts": {"com.docker.network.enable_ipv6": "false"}}
    networks = {
        "front": {**options, "ipam": {"config": [{"subnet": "172.16.20.0/24"}]}},
        "back": {**options, "ipam": {"config": [{"subnet": "172.16.21.0/24"}]}, "internal": True},
    }
    return Stack(
        name="zabbix",
        source="zabbix/zabbix-docker: docker-compose_v3_alpine_pgsql_latest.yaml",
        compose_file="with-postgres.yaml",
        compose_options="--file with-postgres.yaml --profile traps",
        declared={**declared, "networks": networks},
        files={**files, ".env_db": login},
        services={
            "db": _postgres(rows, networks={"back": {"aliases": ["rows", "sql"]}}, **shared),
            "holder": {"image": f"{STAND_INS}/holder", "command": ["job"], "volumes": [f"{rows}:{_DATA}:rw"]},
            "server": _app(
                "monitor",
                _CLOCK,
                "./state/usr/lib/scripts:/usr/lib/scripts:ro",
                "./state/var/lib/export:/var/lib/export:rw",
                "./state/var/lib/ssh_keys:/var/lib/ssh_keys:ro",
                networks={"back": {"aliases": ["monitor"]}, "front": None},
                sysctls=["net.ipv4.ip_local_port_range=2000 60000", "net.ipv4.conf.all.send_redirects=0"],
                ulimits={"nproc": 4000, "nofile": {"soft": 2000, "hard": 4000}},
                labels={"org.example.part": "the server"},
                depends_on=["db"],
                **_limits("256m", "0.7"),
                **shared,
            ),
            "traps": _app("traps", "traps:/traps", profiles=["traps"], ports=["162:1162/udp"], networks=[*networks]),
            "relay": _app("relay", "traps:/traps", "./state/relay:/relay", profiles=["all"], networks=[*networks]),
        },
    )


def _windmill() -> Stack:
    """One service has three replicas and one has none. Compose is told to pull an image at each start."""
    logging = {"driver": "json-file", "options": {"max-size": "${LOG_SIZE:-5m}", "max-file": "3", "compress": "true"}}
    shared = {"logging": logging, **_UNLESS_STOPPED}
    flows = {"pull_policy": "always", "depends_on": _HEALTHY_DB, **shared}
    logs, workers = "logs:/flows/logs", {"replicas": 3, "resources": {"limits": {"memory": "128M"}}}
    return Stack(
        name="windmill",
        source="windmill-labs/windmill: docker-compose.yml",
        files={".env": "RELEASE=main\n", "proxy.conf": "a site\n"},
        up_options="--pull never",
        services={
            "db": _postgres("rows", shm_size="1g", expose=[5432], deploy={"replicas": 1}, **_DB_CHECK, **shared),
            "web": _app("flows:${RELEASE}", logs, expose=[8000], **flows),
            "worker": _app("flows:${RELEASE}", logs, "packages:/flows/cache", deploy=workers, **flows),
            "indexer": _app("flows:${RELEASE}", logs, "index:/flows/index", deploy={"replicas": 0}, **flows),
            "proxy": _app("proxy", "./proxy.conf:/etc/proxy.conf", "certificates:/data", ports=["80:80"], **shared),
        },
    )


def _keycloak() -> Stack:
    """All networks are external, and the containers have few capabilities. A sidecar has the database's image."""
    shared = {"cap_drop": ["ALL"], **_HARDENED, **_UNLESS_STOPPED}
    repository = "keycloak-traefik-letsencrypt-docker-compose"
    rule = "proxy.rule=Host(`${PUBLIC_NAME:?}`)"
    return Stack(
        name="keycloak",
        source=f"heyvaldemar/{repository}: {repository}.yml",
        compose_file="login-with-proxy.yml",
        compose_options="--file login-with-proxy.yml --project-name login",
        preparation="docker network create inner; docker network create outer",
        declared={"networks": {"inner": {"external": True}, "outer": {"external": True}}},
        files={".env": "PUBLIC_NAME=login.example\nDUMPS=/dumps\n"},
        services={
            "db": _postgres(
                "rows",
                networks=["inner"],
                cap_add=["CHOWN", "DAC_READ_SEARCH", "FOWNER", "SETGID", "SETUID"],
                read_only=True,
                tmpfs=["/tmp", "/var/run/postgresql"],  # noqa: S108 - in a container
                stop_grace_period="${PATIENCE:-60s}",
                **_limits("${DB_MEMORY:-512m}", "1.0"),
                **_DB_CHECK,
                **shared,
            ),
            "login": _app(
                "login", user="1000:0", networks=["inner", "outer"], labels=[rule], depends_on=_HEALTHY_DB, **shared
            ),
            "proxy": _app(
                "proxy",
                f"{_SOCKET}:{_SOCKET}:ro",
                "certificates:/etc/acme",
                networks=["outer"],
                ports=["443:443"],
                cap_add=["NET_BIND_SERVICE"],
                read_only=True,
                **shared,
            ),
            "dumper": _postgres(
                "unused",
                "dumps:${DUMPS}",
                command=["sh", "-c", "[ -e /dumps/first ] || date >/dumps/first; exec sleep 1000000"],
                environment={"PGPASSWORD": "of-the-owner"},
                networks=["inner"],
                depends_on=_HEALTHY_DB,
                **_UNLESS_STOPPED,
            ),
        },
    )


def _peertube() -> Stack:
    """The default network has IPv6, and one service has fixed addresses in it."""
    subnets = [{"subnet": "172.18.0.0/16"}, {"subnet": "fd12:3456:789a:1::/64"}]
    addresses = {"ipv4_address": "172.18.0.50", "ipv6_address": "fd12:3456:789a:1::50"}
    shared = {"env_file": [".env"], **_ALWAYS}
    videos, certificates = "./state/videos:/videos", "./state/acme/keys:/etc/acme"
    return Stack(
        name="peertube",
        source="Chocobozzz/PeerTube: support/docker/production/docker-compose.yml",
        declared={"networks": {"default": {"enable_ipv6": True, "ipam": {"driver": "default", "config": subnets}}}},
        files={".env": _LOGIN_FILE, "state/proxy/site": "a site\n"},
        services={
            "db": _postgres("./state/rows", **shared),
            "queue": _redis("./state/jobs", **_ALWAYS),
            "app": _app(
                "videos",
                "assets:/assets",
                videos,
                "./state/settings:/settings",
                networks={"default": addresses},
                depends_on=["db", "queue"],
                **shared,
            ),
            "proxy": _app(
                "proxy",
                {"type": "bind", "source": "./state/proxy/site", "target": "/etc/site"},
                "assets:/assets:ro",
                videos,
                certificates,
                ports=["80:80"],
                depends_on=["app"],
                **shared,
            ),
            "acme": _app("acme", certificates, "challenges:/challenges", container_name="acme", **_UNLESS_STOPPED),
        },
    )


def _defectdojo() -> Stack:
    """A migration runs once, before the others. It uses an image that another service builds."""
    settings = {"type": "bind", "source": "./docker/settings", "target": "/settings"}
    after = {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}
    key = {"environment": {"KEY": "${KEY:-a&default*key!}"}}
    port = {"target": 8080, "published": "${PORT:-8080}", "protocol": "tcp", "mode": "host"}
    build = {"context": "./", "dockerfile": "Dockerfile.${SYSTEM:-debian}", "target": "released"}
    return Stack(
        name="defectdojo",
        source="DefectDojo/django-DefectDojo: docker-compose.yml",
        files=_build_context(".", "Dockerfile.debian"),
        preparation="docker compose build app",
        services={
            "db": _postgres("rows"),
            "queue": _redis("jobs"),
            "migrate": _app("findings", settings, program="job", depends_on=["db"], **key),
            "app": _app("findings", settings, "media:/media", build=build, **after, **key),
            "worker": _app("findings", settings, "media:/media", **after, **key),
            "proxy": _app("proxy", "media:/media", ports=[port], depends_on=["app"]),
        },
    )


def _miniflux() -> Stack:
    """The application is in the database's network namespace, and mounts the parent of the Compose folder."""
    login = {**_LOGIN, "POSTGRES_HOST_AUTH_METHOD": "trust"}
    return Stack(
        name="miniflux",
        source="miniflux/v2: .devcontainer/docker-compose.yml",
        subfolder=".devcontainer",
        files={"../main.go": "package main\n"},
        services={
            # The volume is above PGDATA, as it is with PostgreSQL 18.
            "db": _postgres(
                "rows",
                target="/var/lib/postgresql",
                environment={**login, "PGDATA": "/var/lib/postgresql/17/docker"},
                hostname="rows",
                ports=["5432:5432"],
                **_UNLESS_STOPPED,
            ),
            "app": _app("tools", "..:/workspace:cached", network_mode="service:db"),
            "notifier": _app("notifier", hostname="notifier", **_UNLESS_STOPPED),
        },
    )


def _element() -> Stack:
    """Two servers of PostgreSQL run as a user from `.env`, and have their sockets in volumes.

    In the source neither listens on TCP. Here the protected one does, because haop needs that.
    """
    user = {"user": "$OWNER:$GROUP"}
    shared = {"shm_size": "256mb", **_check("pg_isready", "--username=owner"), **user, **_ALWAYS}
    trust = {"POSTGRES_USER": "owner", "POSTGRES_HOST_AUTH_METHOD": "trust"}
    no_tcp = {**trust, "POSTGRES_INITDB_ARGS": "--locale=C --set listen_addresses="}
    return Stack(
        name="element",
        source="element-hq/element-docker-demo: compose.yml",
        compose_file="compose.yml",
        declared={"networks": {"back": {}}},
        files={".env": "OWNER=65534\nGROUP=65534\nSTATE=/srv/state\nDOMAIN=matrix.example\n", "printenv": PRINTENV},
        preparation="chmod +x printenv",
        services={
            "db": _postgres("${STATE}/rooms", "rooms-socket:/var/run/postgresql", environment=trust, **shared),
            "logins": _postgres(
                "${STATE}/logins",
                "logins-socket:/var/run/postgresql",
                "./printenv:/bin/printenv:ro",
                container_name="logins",
                environment=no_tcp,
                **shared,
            ),
            "cache": _redis(networks=["back"], **_REDIS_CHECK, **_UNLESS_STOPPED),
            "setup": _app("setup", "${STATE}/keys:/keys:z", program="job", profiles=["by-hand"], **user),
            "proxy": _app(
                "proxy",
                "${STATE}/proxy:/data:z",
                "settings:/settings",
                env_file=".env",
                networks={"back": {"aliases": ["$DOMAIN", "call.$DOMAIN"]}},
                ports=["8443:8443", "8443:8443/udp"],
                cap_add=["NET_ADMIN"],
                **user,
                **_UNLESS_STOPPED,
            ),
        },
    )


STACKS = (
    *(_immich(), _authentik(), _mastodon(), _netbox(), _mattermost(), _zulip(), _plausible(), _nextcloud()),
    *(_zabbix(), _windmill(), _keycloak(), _peertube(), _defectdojo(), _miniflux(), _element()),
)
