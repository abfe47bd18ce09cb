"""The desired configuration: `haop.toml` and `.env` in the project folder, compared with the applied configuration.

No edit of these files undoes what has happened to the cluster: only a command does.

Records are migrated under the lock, by commands that change something. `haop status` stores only two observations: over
hosts the open losses, and a password that an adopted application has set by itself. A restore needs that password even
if no server is left to confirm it.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from haop.core.project import CONFIG, ENV, Edit, Project, data_version, differences, identity, loading
from haop.core.project.names import ID_KEY
from haop.core.state.records.pairing import PAIRING
from haop.errors import BadConfiguration, HaopError, Refused
from haop.model.authentication import ADMIN_KEY
from haop.model.config import reading
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint

_REWRITE = "for the applied version, move {} away and run haop join"
_STORE_KEY = "OFFSITE_PASSWORD"
_ONLY_UNDO = Hint("only haop adopt --undo ends the adoption", "adopt")


@dataclass(frozen=True, slots=True)
class DesiredConfiguration:
    """The configuration that `haop up` would apply, and how it differs from the applied one."""

    project: Project  # with the folder's configuration, and the facts that it contradicts
    changes: Mapping[str, str]  # what applying it would change, by key
    overruled: tuple[Finding, ...] = ()


@dataclass(frozen=True, slots=True)
class _Fact:
    """A fact about the cluster that the project folder contradicts, and cannot change."""

    message: str
    hint: str  # names the command that owns it
    edit: Edit  # writes it into the folder's text
    code: str = "folder-overruled"


def applied_project(root: Path) -> Project:
    """Load the project with its applied configuration.

    Over hosts, the applied `.env` is fetched from a host if this folder has never seen it.
    """
    opened = loading.load(root)
    if not opened.lacks_applied_env:
        return opened
    from haop.core.runtimes.hosts.shared_files import with_applied_env  # noqa: PLC0415 - slow, and only needed over hosts

    return with_applied_env(opened)


def needs_sql(applied: Project, wanted: Project) -> bool:
    """Return whether two configurations differ in passwords, roles, databases or durability, which no restart sets."""

    def set_by_sql(project: Project) -> tuple[object, ...]:
        spec, secrets = project.spec, project.secrets()
        roles = {role: secrets.values.get(spec.password_key(role)) for role in spec.roles}
        logins = replace(secrets, values={}), secrets.admin_password, roles
        return logins, spec.durability, spec.sync_strict, spec.zero_loss, spec.all_databases

    return set_by_sql(applied) != set_by_sql(wanted)


def read(opened: Project, *, has_data: bool = True) -> DesiredConfiguration:
    """Return the configuration of the project folder, with its differences from the applied one. Writes nothing.

    Args:
        opened: the project.
        has_data: false if the data are about to come from a backup, which may be of any version.

    Raises:
        Refused: the folder's files cannot be used.
    """
    if not opened.is_applied:
        return DesiredConfiguration(opened, {})
    if identity.is_peer(opened.records, identity.read_cluster_id(opened.root)):
        message = f"{CONFIG} and {ENV} are those of the other machine; this cluster keeps its own"
        return DesiredConfiguration(opened, {}, (_overruled(message, _REWRITE.format("both")),))
    facts = [*_adopted_service_facts(opened)]  # first: other keys are not valid without it
    written = loading.load_folder(opened.root, *(fact.edit for fact in facts))
    _require_same_runtime(opened, written)
    facts += [*_identity_facts(opened, written), *_pairing_facts(opened, written), *_volume_facts(opened, written)]
    facts += [*_store_facts(opened, written), *_admission_facts(opened, written)]
    if has_data:
        facts += _version_facts(opened, written)
    # The folder stays the user's.
    project = replace(loading.with_edits(written, *(fact.edit for fact in facts)), edits=())
    project.secrets(exposed=True)
    overruled = tuple(replace(_overruled(fact.message, fact.hint), code=fact.code) for fact in facts)
    return DesiredConfiguration(project, differences.unapplied_changes(opened, project), overruled)


def problem(opened: Project) -> Refused | None:
    """Return the error that prevents applying the folder's `haop.toml` and `.env`, or None."""
    if differs(opened):
        try:
            read(opened)
        except Refused as error:
            return error
    return None


def findings(opened: Project) -> Iterator[Finding]:
    """Yield findings on how the project folder differs from the applied configuration.

    They are only information: nothing that runs reads the folder.
    """
    if not differs(opened):
        return
    try:
        desired = read(opened)
    except Refused as error:
        yield _not_applied(f"the folder cannot be applied: {error.message}", error.hint)
        return
    yield from desired.overruled
    wanted, running = desired.project.spec.postgres, opened.spec.postgres
    if wanted > running:
        hint = f"set postgres = {running} again; to upgrade: haop upgrade --to {wanted}"
        yield _overruled(f"{CONFIG} names PostgreSQL {wanted}, but the cluster has {running}", hint)
    elif opened.lacks_applied_env:
        from haop.core.runtimes.hosts.shared_files import BEHIND, TAKE_OVER  # noqa: PLC0415 - as above

        yield _not_applied(BEHIND, TAKE_OVER)
    elif desired.changes:
        keys = [f"{key} (removed)" if change == differences.REMOVED else key for key, change in desired.changes.items()]
        yield _not_applied(
            f"changed in the folder, and not applied: {', '.join(keys)}",
            Hint("apply it: haop up", "up"),
        )


def differs(opened: Project) -> bool:
    """Return whether the folder's `haop.toml` or `.env` is missing, or differs from the applied file."""
    if not (opened.is_applied and opened.uses_folder):
        return False
    try:
        return any(reading.read_as_saved(opened.root / name) != opened.text(name) for name in (CONFIG, ENV))
    except OSError, UnicodeError, reading.LimitError:
        return True


def _require_same_runtime(opened: Project, written: Project) -> None:
    if (runtime := opened.spec.runtime) != written.spec.runtime:
        raise BadConfiguration(
            f'the cluster has runtime = "{runtime}"; with "{written.spec.runtime}" it would start empty',
            hint=f"set it again in {CONFIG}; to take the data to several hosts: haop move",
        )


def _identity_facts(opened: Project, written: Project) -> Iterator[_Fact]:
    from haop.core.project import env_file  # noqa: PLC0415 - `haop status` loads this module

    applied, wanted = (env_file.values(each.text(ENV)) for each in (opened, written))
    keys = []
    if opened.spec.deployment.in_containers and applied.get(ID_KEY) != wanted.get(ID_KEY):
        keys.append(ID_KEY)
    if applied.get(ADMIN_KEY) and not wanted.get(ADMIN_KEY):  # haop would take over the application's superuser
        keys.append(ADMIN_KEY)
    for key in keys:
        edit = Edit(ENV, partial(env_file.with_values, changes={key: applied[key]}))
        hint = f"write {key}={applied[key]} there again" if key == ID_KEY else _REWRITE.format(ENV)
        yield _Fact(f"the cluster keeps its {key}; {ENV} has {'another' if wanted.get(key) else 'none'}", hint, edit)


def _store_facts(opened: Project, written: Project) -> Iterator[_Fact]:
    """Yield a fact if only the password of the offsite store has changed: `haop up` tests it before it takes it."""
    if not all("offsite" in each.whole.spec.sidecars for each in (opened, written)):
        return
    from haop.core.project import config_file, env_file  # noqa: PLC0415 - `haop status` loads this module

    old, new = (config_file.tables(each)["offsite"] for each in (opened, written))
    is_same_store = all(old.get(key, "").rstrip("/") == new.get(key, "").rstrip("/") for key in ("store", "endpoint"))
    applied, wanted = (env_file.values(each.text(ENV)).get(_STORE_KEY) for each in (opened, written))
    has_run = opened.spec.hosts or data_version.read(opened)  # else a restore may have failed for a mistyped password
    if is_same_store and has_run and wanted and applied != wanted:
        yield _Fact(
            f"the cluster keeps its {_STORE_KEY}, because haop up has not opened the offsite store with that of {ENV}",
            Hint(
                f"copy the password from the recovery file into {ENV} again. To change the password, also give "
                f"offsite.store in {CONFIG} a new path, run haop up, and keep the old recovery file until "
                "haop backup list --offsite shows a backup",
                "up",
            ),
            Edit(ENV, partial(env_file.with_values, changes={_STORE_KEY: applied})),
            code="offsite-password",
        )


def _admission_facts(opened: Project, written: Project) -> Iterator[_Fact]:
    """Yield a fact if the folder lacks `patroni.allow`, which must not open the cluster or lock clients out."""
    if written.spec.hosts.allow is None and opened.spec.hosts.allow is not None:
        yield _Fact(
            f"the cluster keeps the networks that it admits, because {CONFIG} has no allow under [patroni]",
            "write that key again; allow = [] admits only the hosts and the operators",
            reset_to(opened.config, "patroni.allow"),
        )


def _pairing_facts(opened: Project, written: Project) -> Iterator[_Fact]:
    is_paired = PAIRING.exists(opened.records)
    if is_paired and opened.spec.has_link and not written.spec.has_link:
        message = f"{CONFIG} has no [follow], but the cluster is still paired with the other machine"
        yield _Fact(
            message,
            _REWRITE.format(CONFIG) + "; only haop follow --stop ends the pairing",
            reset_to(opened.config, "follow"),
        )
    if not is_paired and not opened.spec.has_link and written.spec.has_link:
        message = f"{CONFIG} has [follow], but no other machine is paired with this one"
        yield _Fact(
            message, "remove the table; haop follow on the other machine writes it", reset_to(opened.config, "follow")
        )


def _adopted_service_facts(opened: Project) -> Iterator[_Fact]:
    if not (service := opened.spec.application.service):
        return
    try:
        endpoint = reading.parse(reading.read_text(opened.root / CONFIG)).get("endpoint", {})
    except OSError, ValueError:  # `load_folder` says why
        return
    if isinstance(endpoint, dict) and endpoint.get("service") != service:
        keys = ["endpoint.service", "endpoint.port", "endpoint.stop_with_stack"] if endpoint else ["endpoint"]
        yield _Fact(
            f"the cluster keeps its adopted service {service}, which {CONFIG} does not name",
            f'write service = "{service}" under [endpoint] again; ' + _ONLY_UNDO,
            reset_to(opened.config, *keys),
        )


def _volume_facts(opened: Project, written: Project) -> Iterator[_Fact]:
    for node in written.whole.spec.nodes:
        volume = opened.whole.spec.application.volumes.get(node.name)
        if not volume or volume == node.volume:
            continue
        # The key is the user's if the volume is lost, or if its data were copied to another place.
        if _volume_exists(volume) and not (node.volume and _volume_exists(node.volume)):
            why = f"{node.volume} does not exist" if node.volume else f"{CONFIG} names none"
            message = f"{node.name} keeps its adopted volume {volume}; {why}"
            hint = f'write volume = "{volume}" for {node.name} again; ' + _ONLY_UNDO
            yield _Fact(message, hint, _toml_edit(partial(_set_volume, node.name, volume)))


def _version_facts(opened: Project, written: Project) -> Iterator[_Fact]:
    """Yield a fact if the folder names an older PostgreSQL version than the data have.

    A newer version stays in the desired configuration: `haop up` refuses it, and names the command for it.
    """
    version = opened.spec.postgres
    if written.spec.postgres < version and _has_data_of_its_version(opened):
        yield _Fact(
            f"{CONFIG} names PostgreSQL {written.spec.postgres}, but the cluster keeps the {version} of its data",
            f"set postgres = {version} again, with its image or bindir; only haop upgrade --back undoes an upgrade",
            reset_to(opened.config, "cluster.postgres", "compose.image", "local.bindir"),
        )


def _has_data_of_its_version(opened: Project) -> bool:
    if data_version.read(opened) == opened.spec.postgres:
        return True
    from haop.core.cluster import Cluster  # noqa: PLC0415 - `haop events` loads this module, and needs no server

    try:  # an earlier release, or another operator, has upgraded it
        nodes = Cluster.of(opened).engine.observe().reachable
    except HaopError:  # then `haop up` compares the data themselves, and refuses
        return False
    return any(node.server.version_num // 10_000 == opened.spec.postgres for node in nodes)


def _volume_exists(volume: str) -> bool:
    from haop.clients.docker import volumes  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker
    from haop.clients.docker.daemon import Docker  # noqa: PLC0415 - the same

    try:
        return volumes.exists(Docker().client, volume)
    except HaopError:  # a command that needs Docker reports that
        return True


def reset_to(config: str, *names: str) -> Edit:
    """Return the edit that gives these tables, or keys of tables, their values in the text `config`."""
    applied = reading.parse(reading.normalise_text(config))

    def change(document: dict[str, Any]) -> None:
        for name in names:
            table, _, key = name.rpartition(".")
            source = applied.get(table, {}) if table else applied
            if key in source:
                target = document.setdefault(table, {}) if table else document
                target[key] = source[key]
            else:
                target = document.get(table, {}) if table else document
                target.pop(key, None)

    return _toml_edit(change)


def _set_volume(name: str, volume: str, document: dict[str, Any]) -> None:
    for node in document["nodes"]:
        if node["name"] == name:
            node["volume"] = volume


def _toml_edit(change: Callable[[dict[str, Any]], None]) -> Edit:
    from haop.core.project import toml_text  # noqa: PLC0415 - `haop status` loads this module

    def edit_text(text: str) -> str:
        document = toml_text.parse(text)
        change(document)
        return toml_text.with_document(text, document)

    return Edit(CONFIG, edit_text)


def _overruled(message: str, hint: str) -> Finding:
    return Finding(code="folder-overruled", severity=Severity.INFO, message=message, hint=hint)


def _not_applied(message: str, hint: str | None) -> Finding:
    return Finding(code="not-applied", severity=Severity.INFO, message=message, hint=hint)
