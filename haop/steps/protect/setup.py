"""Adds haop's roles, database, rules and settings to the user's server, and removes them. Nothing needs a restart."""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Self

from haop.clients.postgres import roles
from haop.clients.postgres.connection import query
from haop.core.project import Secrets
from haop.errors import Refused
from haop.model.authentication import ADMIN
from haop.model.settings import ARCHIVE
from haop.steps.protect.client import ContainerClient

GROUP = roles.GROUP
_SENDERS = 3  # the receiver, a base backup, and a question
_MIN_KEPT_MIB, _MAX_KEPT_MIB = 32, 512
_ABOUT_FILES = """
for file in "$HAOP_FILE" "$HAOP_DATA/postgresql.auto.conf"; do
    if [ -w "$file" ] || [ ! -e "$file" ]; then echo yes; else echo no; fi
done
readlink -f "$HAOP_FILE"
df -Pk "$HAOP_DATA" | tail -n 1
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerFacts:
    """The result of `sql/facts.sql`, and what the server's user may write."""

    system: str
    settings: Mapping[str, Sequence[str]]  # value and source
    senders: Sequence[str]
    verifiers: Mapping[str, str]
    has_rules: bool  # that admit haop's roles; one with hostssl does not while TLS is off
    demands_tls: bool  # of any client, by the user's own rules
    errors: Sequence[str]  # in pg_hba.conf
    edited: Sequence[str]  # the files whose changes a reload applies
    can_add_rules: bool
    keeps_rules: bool  # the file outlasts the container
    can_alter_system: bool
    free_mib: int

    @classmethod
    def read(cls, client: ContainerClient) -> Self:
        found = json.loads(client.sql(query("steps/protect/facts")))
        values = {name: value for name, (value, _) in found["settings"].items()}
        paths = {"HAOP_FILE": values["hba_file"], "HAOP_DATA": values["data_directory"]}
        rules, settings, file, disk = client.shell(_ABOUT_FILES, **paths).splitlines()
        lasting = (values["data_directory"], *(mount.at for mount in client.container.mounts if not mount.anonymous))
        return cls(
            **found,
            can_add_rules=rules == "yes",
            keeps_rules=any(map(PurePosixPath(file).is_relative_to, lasting)),
            can_alter_system=settings == "yes" and values.get("allow_alter_system") != "off",
            free_mib=int(disk.split()[3]) // 1024,
        )

    def value(self, name: str) -> str:
        return self.settings[name][0]

    @property
    def rules(self) -> tuple[str, ...]:
        """The lines that haop adds to `pg_hba.conf`.

        They come first, and match every connection of haop's roles: a later `trust` must admit nobody as one of them.
        So they must also demand TLS themselves, if the later lines do.
        """
        admitted = "hostssl" if self.demands_tls else "host"
        lines = ((admitted, "samenet scram-sha-256"), ("host", "all reject"), ("local", "scram-sha-256"))
        return tuple(f"{kind:5} all,replication +{GROUP} {rest:21}  # haop protect" for kind, rest in lines)

    @property
    def missing_settings(self) -> dict[str, str]:
        """The settings that haop wants, and for which the user has chosen no value.

        `wal_keep_size` covers a restart of the server or of the backup service, which ends the slot of `hold_wal.sql`.
        """
        kept = max(_MIN_KEPT_MIB, min(_MAX_KEPT_MIB, self.free_mib // 20 // 16 * 16))
        wanted = {"wal_keep_size": f"{kept}MB"}
        return {name: value for name, value in wanted.items() if self.settings.get(name, ("", ""))[1] == "default"}


def require_possible(facts: ServerFacts, name: str) -> None:
    """Refuse if a restart or a read-only file is in the way; the hint has each line to add."""
    if found := [*_obstacles(facts, name)]:
        problems, steps = zip(*found, strict=True)
        raise Refused(
            f"{name} was not changed: {'; '.join(problems)}", hint="\n".join((*steps, "then repeat this command"))
        )


def _obstacles(facts: ServerFacts, container: str) -> Iterator[tuple[str, str]]:
    senders = _SENDERS + sum(not name.startswith("haop") for name in facts.senders)
    needs = {
        "wal_level": facts.value("wal_level") == "minimal" and "replica",
        "max_wal_senders": int(facts.value("max_wal_senders")) < senders and str(max(10, senders)),
        "listen_addresses": not facts.value("listen_addresses") and "'*'",
    }
    if needs["listen_addresses"]:  # as the temporary server of the image's entrypoint
        yield "it may still run its init scripts", "if the container is new, only wait for them; otherwise:"
    if lines := [f"{name}={value}" for name, value in needs.items() if value]:
        present = ", ".join(f"{name} is '{facts.value(name)}'" for name, value in needs.items() if value)
        options = " ".join(f"-c {line}" for line in lines)
        yield present, f"add this to the end of the container's command, and restart the container:\n  {options}"
    if facts.errors:
        yield f"PostgreSQL cannot load {facts.errors[0]}", "correct that line"
    if not (facts.has_rules or facts.can_add_rules):
        file, step = facts.value("hba_file"), "add these lines at the top of that file, and reload it:"
        if not facts.keeps_rules:
            step = f"copy it: docker cp -L {container}:{file} .; mount the copy at that path, with these lines on top:"
        yield f"{file} is read-only", "\n  ".join((step, *facts.rules))
    if facts.missing_settings and not facts.can_alter_system:
        lines = [f"{name} = {value}" for name, value in facts.missing_settings.items()]
        yield "ALTER SYSTEM cannot write", "\n  ".join(("add these lines to postgresql.conf, and reload it:", *lines))


def add(client: ContainerClient, secrets: Secrets) -> None:
    """Add whatever is missing, and set the passwords of `.env`. Raises `Refused`, as `require_possible` does."""
    facts = ServerFacts.read(client)
    require_possible(facts, client.container.name)
    # First, so that no rule of the user ever applies to the new roles.
    if _write_rules(client, facts, facts.rules) == "changed" or ARCHIVE not in facts.senders:
        client.sql("SELECT pg_reload_conf()")
    logins = (
        (secrets.admin_user, "SUPERUSER", secrets.admin_password),
        (secrets.replication_user, "REPLICATION", secrets.replication_password),
        (secrets.monitor_user, "", secrets.monitor_password),
    )
    wanted = [
        {"name": name, "attributes": rights, "verifier": _verifier(facts, name, password)}
        for name, rights, password in logins
    ]
    script = (
        query("maintenance"),
        "\\gexec",
        query("steps/protect/setup"),
        query("migration/summarize_wal") if facts.can_alter_system else "",
        query("steps/protect/hold_wal"),
        "SELECT pg_reload_conf()" if facts.missing_settings else "",
    )
    client.sql("\n".join(script), HAOP_ROLES=json.dumps(wanted), HAOP_SETTINGS=json.dumps(facts.missing_settings))


def restore_rules(client: ContainerClient) -> None:
    """Add haop's rules again to a `pg_hba.conf` outside the volumes, which each new container gets from its image."""
    facts = ServerFacts.read(client)
    if facts.keeps_rules or facts.has_rules or facts.errors or ADMIN not in facts.verifiers:
        return
    if _write_rules(client, facts, facts.rules) == "changed":
        client.sql("SELECT pg_reload_conf()")


def remove(client: ContainerClient, secrets: Secrets) -> list[str]:
    """Remove all that `add` has added. Return what is left, for the user to remove."""
    client.sql(query("migration/summarize_wal") + query("steps/protect/reset"))
    names = (secrets.replication_user, secrets.monitor_user, secrets.admin_user)
    client.docker.drop_roles(client.container, (*names, GROUP), None)
    facts = ServerFacts.read(client)
    left = []
    for name in filter(facts.verifiers.get, names):  # before the rules go: a later `trust` would admit anybody as it
        client.sql('\\getenv role HAOP_ROLE\nALTER ROLE :"role" NOLOGIN PASSWORD NULL', HAOP_ROLE=name)
        left.append(f"the role {name}, on which objects depend; it can no longer log in")
    if _write_rules(client, facts, ()) == "read-only":
        left.append(f"the lines with +{GROUP} in {facts.value('hba_file')}, which is read-only")
    client.sql("SELECT pg_reload_conf()")
    return left


def _verifier(facts: ServerFacts, role: str, password: str) -> str:
    stored = facts.verifiers.get(role, "")
    return (
        stored
        if roles.is_verifier(stored) and roles.password_matches(stored, role, password)
        else roles.verifier(password)
    )


def _write_rules(client: ContainerClient, facts: ServerFacts, rules: Sequence[str]) -> str:
    script = Path(__file__).with_name("hba.sh").read_text(encoding="utf-8")
    return client.shell(script, HAOP_FILE=facts.value("hba_file"), HAOP_RULES="".join(f"{rule}\n" for rule in rules))
