"""Generates docs/configuration.md: it watches the loader read haop.toml, and adds the sentences of configuration.toml.

Run it after a change to a key: .venv/bin/python docs/configuration.py
"""

import inspect
import json
import re
import sys
import tomllib
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any
from unittest.mock import patch

from haop.addons.web.config import Redis
from haop.backup.config import Offsite
from haop.core.project import Secrets
from haop.features import sidecar_kinds
from haop.model.authentication import ADMIN_KEY
from haop.model.config import drills, hosts, secret_settings, sections
from haop.model.config.container import OF_CLUSTERS
from haop.model.config.databases import password_key
from haop.model.config.spec import ClusterSpec
from haop.model.config.table import Table
from haop.steps.protect.conversion import SUPERUSER_KEY
from haop.system.files import shipped

PAGE = Path(__file__).with_name("configuration.md")
SENTENCES = tomllib.loads(PAGE.with_suffix(".toml").read_text(encoding="utf-8"))

HEAD = """\
# Configuration

<!-- Written by docs/configuration.py. Do not edit: change docs/configuration.toml, then run it again. -->

A project has two files that you edit: `haop.toml` describes the cluster, and [`.env`](#env) has its passwords. After a
change of either, run `haop up`. haop refuses an unknown key or an invalid value in `haop.toml`, and names the key.
Either file may be saved as UTF-8, with or without a byte order mark, or as UTF-16.
haop refuses either file if it is larger than 1 MiB, and tables or lists that are nested more than 100 deep. It also refuses a Compose
file that is larger than 1 MiB, or that has over 50,000 values with its aliases written out; `haop protect` then warns, and protects only the database.
Commands that only look at a running cluster, such as `haop status`, warn of a `haop.toml` that they cannot read, and use the one that was last applied.

A default is what applies when the key is missing; `haop init` writes other values for some keys.

## Values

`haop.toml` and all options read values in the same way.

| kind | examples | rules |
|---|---|---|
| duration | `500ms`, `90s`, `1h30m`, `30 days`, `4w`, `6mo`, `1y` | a month has 31 days, a year 366. `m` is minutes; `backup.keep` needs `min` or `mo` |
| size | `512kB`, `10 MB`, `10mb`, `1.5G` | a unit is 1024 of the one before |
| time of day | `3:00`, `15:30`, `3pm` | `backup.times` is in UTC |
| moment | `2026-01-31 14:00`, `yesterday 14:00`, `14:00`, `10 minutes ago`, `2026-01-31 13:00:00.123 UTC`, the name of a backup | `14:00` is the last such time; a day alone is its start. `--since`, `--until` and `--older` need no `ago` |
| zone of a moment | `UTC`, `+01:00`, `CET`, `Europe/Madrid` | default: this machine's |
| choice, number | `"Sync"`, `"18"`, `"true"` | any case; quotes are optional for numbers, true and false |
| path | `~/backups` | `~` is your home folder; not for a folder on another host |
| PostgreSQL setting | `pg_stat_statements.track = "all"`, `work_mem = "10 mb"` | a name with dots needs no quotes |

haop prints a moment to standard error, with its zone, before it acts. It refuses what has two meanings, and says why:
`01/02/2026`, `IST`, a time in the hour that occurs twice in autumn.
"""  # noqa: E501 - a row of a table is one line
ENV_HEAD = """
## .env

This file is beside `haop.toml`, and is not your application's `.env`. Keep the file secret and out of git; some setups
need [a copy elsewhere](offsite.md#what-else-to-keep-elsewhere). haop refuses the file if other users can read it.

Every value is a string, and `${NAME}` in a value is not expanded. The file may have keys of your own, for
`[web.environment]`. For a protected container, the file needs no password of `postgres` or of your application.

| key | `haop init` writes | meaning |
|---|---|---|"""

_COMMON = """
database = {name = "shop", owner = "shop"}
databases = [{name = "wiki", owner = "wiki"}]
roles = [{name = "reports"}]
nodes = [{name = "db1", port = 5432}, {name = "db2", port = 5433}]
"""
# Together these make the loader read every key: it reads an optional table only if that is present.
SAMPLES = [
    tomllib.loads(_COMMON + text)
    for text in (
        """
        cluster = {name = "shop", postgres = 17, runtime = "compose"}
        backup = {repository = "/backups"}
        offsite = {store = "s3://backups"}
        endpoint = {}
        pooler = {size = 5}
        follow = {}
        monitoring = {}
        web = {image = "shop"}
        """,
        """
        cluster = {name = "shop", postgres = 17}
        web = {url = "http://127.0.0.1:8000"}
        """,
        """
        cluster = {name = "shop", postgres = 17, runtime = "hosts", engine = "patroni"}
        hosts = [{name = "h1"}]
        notify = {}
        """,
    )
]
PROTECTED_SAMPLE = tomllib.loads("""
cluster = {name = "shop", postgres = 17, runtime = "container"}
container = {name = "shop-postgres"}
database = {name = "shop", owner = "shop"}
backup = {repository = "/backups"}
""")
# The methods of Table that read a value, with the name of its type.
TYPES = {
    "name": "name", "text": "string", "matching": "string", "folder": "path", "choice": "choice", "integer": "integer",
    "number": "number", "flag": "boolean", "texts": "list of strings", "duration": "duration", "size": "size",
    "size_text": "size", "times_of_day": "times of day",
}  # fmt: skip
REQUIRED = "required"
_WITH_HOST = "the host of the backups, else the first"
# Defaults that depend on something else. The loader gives no value for them, or only that of a sample.
DERIVED = {
    "backup.files": "`true` where it can work",
    "offsite.drill_every": '`"30d"`',
    "cluster.environment": '`"test"`; for an adopted database `"production"`',
    "cluster.durability": '`"async"`; over several hosts `"sync"`',
    "cluster.sync_strict": "`false`; without `durability`, `true` for three or more nodes over several hosts",
    "guard.service": "`true` on Compose",
    "endpoint.stop_with_stack": "`true` with `service` on one machine",
    "database.require_tls": "`false`; over several hosts `true`",
    "follow.files": "none; `haop follow` writes `true`",
    "nodes[].host": "required over several hosts",
    "endpoint.replica_port": "`port` + 1, or 0 if `port` is 0",
    "pooler.size": "at most a fifth of `max_connections`",
    "backup.repository": REQUIRED,
    "backup.host": "the first host",
    "offsite.store": REQUIRED,
    "offsite.endpoint": "Amazon S3",
    "notify.host": _WITH_HOST,
    "monitoring.host": _WITH_HOST,
    "etcd.hosts": "the largest odd number of the hosts",
    "patroni.allow": "`[]`",
    "compose.image": "`postgres:MAJOR`",
    "local.bindir": "[detected](server.md#without-docker)",
    "local.user": "the user who called sudo, else `postgres`, else `nobody`",
    "web.command": "the image's command",
    "web.listens_on": "`port`",
    "web.url": "required if not on Compose",
}


@dataclass(frozen=True, slots=True)
class Key:
    """How the loader reads a key."""

    reader: str  # the method of Table
    arguments: Mapping[str, Any]

    @property
    def type(self) -> str:
        if self.reader == "choice":
            return ", ".join(map(_code, self.arguments["choices"]))
        if self.reader == "integer":
            least, most = self.arguments["at_least"], self.arguments["at_most"]
            return f"integer, {least} to {most}" if most else f"integer, from {least}"
        return TYPES[self.reader]

    @property
    def default(self) -> Any:
        """As it is written in haop.toml; None if there is none."""
        value: Any = self.arguments.get("default")
        if self.reader == "duration":
            return _with_unit(value, {"d": 86400, "s": 1})
        if self.reader == "size":
            return _with_unit(value, {"MB": 2**20, "kB": 2**10}) if value else None
        return value

    @property
    def is_required(self) -> bool:
        return self.reader in {"name", "choice", "integer"} and self.default is None


def main() -> int:
    PAGE.write_text(page(), encoding="utf-8")
    return 0


def page() -> str:
    found, known = keys(), defaults()
    described = {f"{table}.{key}" for table, texts in SENTENCES["tables"].items() for key in texts if key != "about"}
    if differing := (described ^ found.keys()) | (env_keys() ^ SENTENCES["env"].keys()):
        raise LookupError(f"add a sentence to docs/configuration.toml, or remove it: {', '.join(sorted(differing))}")
    own = ", ".join(f"`{name}`" for name in sorted(sections.OWN_PARAMETERS - {"wal_level"}))
    cluster_keys = ", ".join(f"`{name}`" for name in OF_CLUSTERS)
    lines = [HEAD.rstrip()]
    for table, texts in SENTENCES["tables"].items():
        title = f"[[{table.removesuffix('[]')}]]" if table.endswith("[]") else f"[{table}]"
        lines += ["", f"## `{title}`", "", texts["about"].format(own_parameters=own, cluster_keys=cluster_keys)]
        if names := [name for name in texts if name != "about"]:
            lines += ["", "| key | type | default | meaning |", "|---|---|---|---|"]
        for name in names:
            key = found[path := f"{table}.{name}"]
            default = _code(known[path]) if path in known else REQUIRED if key.is_required else "none"
            lines.append(f"| `{name}` | {key.type} | {DERIVED.get(path, default)} | {texts[name]} |")
    return "\n".join([*lines, ENV_HEAD, *_env_rows()]) + "\n"


def load(document: Mapping[str, Any]) -> ClusterSpec:
    return ClusterSpec.from_toml(document, sidecar_kinds())


def keys() -> dict[str, Key]:
    """The keys that the loader reads, as `nodes[].port`."""
    found: dict[str, Key] = {}

    def watched(reader: Callable[..., Any]) -> Callable[..., Any]:
        def read(table: Table, name: str, *arguments: Any, **keywords: Any) -> Any:
            call = inspect.signature(reader).bind(table, name, *arguments, **keywords)
            call.apply_defaults()
            # The first call counts: one reader may call another.
            found.setdefault(re.sub(r"\[\d+\]", "[]", table.key(name)), Key(reader.__name__, call.arguments))
            return reader(table, name, *arguments, **keywords)

        return read

    with ExitStack() as patches:
        for name in TYPES:
            patches.enter_context(patch.object(Table, name, watched(getattr(Table, name))))
        for sample in (*SAMPLES, PROTECTED_SAMPLE):
            load(sample)
    # The choices of these are the names of a sample's hosts, and are checked after the reading.
    found["nodes[].host"] = Key("text", {})
    found["cluster.engine"] = Key("choice", {"choices": tuple(dict.fromkeys(load(each).engine for each in SAMPLES))})
    return found


def defaults() -> dict[str, Any]:
    """The defaults that are plain values, as they are written in haop.toml."""
    compose, local, over_hosts = map(load, SAMPLES)
    found = {path: key.default for path, key in keys().items() if key.default is not None and path not in DERIVED}
    # The loader fills these in after the reading.
    found |= {
        "cluster.engine": local.engine,
        "compose.shm_size": compose.compose.shm_size,
        "redis.image": compose.sidecars[Redis.name].image,
        "offsite.image": compose.sidecars[Offsite.name].image,
        "web.health_page": drills.HEALTH,
        "hosts[].docker": hosts.LOCAL_DOCKER,
        "hosts[].address": over_hosts.hosts.machines[0].address,
        "etcd.version": over_hosts.hosts.etcd_version,
    }
    # A node's postgresql.conf has these, or leaves them to PostgreSQL.
    settings = {
        "shared_buffers": "128MB",
        **dict(re.findall(r"(?m)^(\w+) = '(\w+)'", _template("node/postgresql.conf"))),
    }
    return found | {path: settings[path.rpartition(".")[2]] for path in keys() if path.startswith("postgres.sizing.")}


def env_keys() -> set[str]:
    """The keys of .env that haop reads; NAME stands for a part that you choose."""
    required = {field.name.upper() for field in fields(Secrets)} - {"VALUES"}
    optional = {ADMIN_KEY, sections.NOTIFY_URLS, sections.HEARTBEAT, f"{sections.SERVER_ENV}NAME", password_key("name")}
    optional.add(f"{secret_settings.PREFIX}NAME")
    return required | optional | {SUPERUSER_KEY} | {key for kind in sidecar_kinds() for key in kind.keys}


def _env_rows() -> Iterator[str]:
    written = dict(re.findall(r"(?m)^([A-Z_]+)=(.*)$", _template("project/env")))
    for key, (value, sentence) in SENTENCES["env"].items():
        shown = value or ("random" if "{{" in written[key] else f"`{written[key]}`")
        yield f"| `{key}` | {shown} | {sentence} |"


def _template(name: str) -> str:
    return (shipped("templates") / f"{name}.j2").read_text(encoding="utf-8")


def _with_unit(amount: float, units: Mapping[str, int]) -> str:
    """In the largest unit that it reaches, else in the smallest."""
    unit = next((unit for unit, size in units.items() if amount >= size), [*units][-1])
    return f"{amount / units[unit]:g}{unit}"


def _code(value: Any) -> str:
    return f"`{json.dumps(value)}`"


if __name__ == "__main__":
    sys.exit(main())
