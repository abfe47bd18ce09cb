"""Reads an adopted service, and a cluster's configuration, into the same keys, by the rules of an adoption."""

import hashlib
import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import PurePosixPath
from typing import Any

from haop.application import compose_project
from haop.application.adoption_record import AdoptedVolume, Mount
from haop.model.config import secret_settings
from haop.model.config.sections import SERVER_ENV, ComposeSpec, image_layout
from haop.model.config.spec import ClusterSpec
from haop.model.values import parse_size
from haop.model.versions import nearest_version
from haop.steps.adoption import container_settings, rules, service_keys
from haop.steps.adoption.facts import ContainerSettings
from haop.steps.adoption.service_keys import KeyHandling
from haop.steps.drift import server_settings
from haop.steps.drift.keys import DEFAULT_NETWORK, MOUNT, NETWORK, SETTING, VARIABLE, kind_of
from haop.steps.drift.server_settings import MountedFiles

LIMITS = {"mem_limit": "memory", "cpus": "cpus", "shm_size": "shm_size", "platform": "platform"}  # to keys of [compose]
LISTS = ("extra_hosts", "dns", "dns_search")
_OF_CONTAINER = frozenset({"mem_limit", "cpus", "shm_size", MOUNT, *LISTS})
_NOT_FOR_NODES = (KeyHandling.NAMED, KeyHandling.CHECKED, KeyHandling.REFUSED)
_DATA_BEFORE_18 = "/var/lib/postgresql/data"
_OVER_HOSTS = frozenset({*LIMITS, SETTING})


@dataclass(frozen=True, slots=True, kw_only=True)
class Reading:
    """The keys of a service."""

    values: Mapping[str, str]  # that the nodes can get; of a variable its digest
    unsupported: Mapping[str, str] = field(default_factory=dict)  # a digest of each key that the nodes cannot get
    variables: Mapping[str, str] = field(default_factory=dict, repr=False)  # the entries for `.env`
    kinds: frozenset[str] | None = None  # the only kinds that were read; None: all
    unknown: frozenset[str] = frozenset()  # kinds and keys that could not be read

    def covers(self, key: str) -> bool:
        """Return whether the key was read, so that the service lacks it if `values` do."""
        is_read = self.kinds is None or kind_of(key) in self.kinds
        return is_read and key not in self.unknown and (key in self.values or kind_of(key) not in self.unknown)


def of_cluster(spec: ClusterSpec, env: Mapping[str, str]) -> dict[str, str]:
    """Return the keys that the nodes get from `haop.toml` and `.env`."""
    return _values(spec.compose, secret_settings.resolved(spec.parameters, env), env)


def of_container(found: Mapping[str, Any], spec: ClusterSpec) -> Reading:
    """Return the limits, mounts and DNS settings of a container, from a result of `docker inspect`."""
    settings = container_settings.of_container(found)
    own = tuple(mount for mount in settings.mounts if not mount.source.endswith("haop-empty"))
    compose, _ = _compose(replace(settings, mounts=own), spec, "")
    return Reading(values=_values(compose, {}, {}), kinds=_OF_CONTAINER)


def of_service_container(found: Mapping[str, Any], spec: ClusterSpec, of_image: Mapping[str, str]) -> Reading:
    """Return the keys that the adopted service's container shows; the override hides the command."""
    entries = dict(entry.partition("=")[::2] for entry in found["Config"]["Env"] or ())
    variables = _own_variables(entries, of_image)
    values = {**of_container(found, spec).values, **_variables(variables)}
    unknown = frozenset(f"{VARIABLE} {name}" for name, _ in entries.items() & of_image.items())
    reading = Reading(values=values, variables=variables, kinds=_OF_CONTAINER | {VARIABLE}, unknown=unknown)
    return _for_deployment(reading, spec)


def of_service(
    merged: Mapping[str, Any], name: str, spec: ClusterSpec, folder: str, of_image: Mapping[str, str]
) -> Reading:
    """Return the keys of a service in Compose's merged configuration.

    `folder` is that of its project, and `of_image` has the variables that the nodes get from their image.
    """
    merged = json.loads(json.dumps(merged).replace("$$", "$"))  # Compose prints its own escapes
    config = merged["services"][name]
    container = _container_settings(merged, name)
    compose, data = _compose(container, spec, container.own_environment.get("PGDATA", ""))
    files = _mounted_files(merged, name, container)
    settings, unsupported = _settings(config, files, PurePosixPath(data.mount, data.before), spec)
    unknown = {SETTING} if files.has_failed else set()
    # A value that comes from the shell of a deployment is empty in any other shell.
    in_command, _ = server_settings.command_settings(config.get("command") or ())
    unknown |= {f"{SETTING} {key}" for key, value in in_command.items() if not value}
    unknown |= {f"{VARIABLE} {key}" for key, value in container.own_environment.items() if not value}

    unsupported |= {f"{MOUNT} {each.at}": each.source for each in container_settings.mounts_left(container, data)}
    unsupported |= {f"{VARIABLE} {key}": text for key, text in container_settings.variables_left(container).items()}
    for key in (key for handling in _NOT_FOR_NODES for key in service_keys.keys_with_handling(config, handling)):
        unsupported[key] = json.dumps(config.get(key) or config["deploy"]["resources"]["reservations"], sort_keys=True)
    if port := container.own_environment.get("PGPORT"):
        unsupported[f"{VARIABLE} PGPORT"] = port
    unsupported["data volume"] = data.volume
    variables = _own_variables(container.own_environment, of_image)
    values = _values(replace(compose, platform=config.get("platform")), settings, variables)
    values |= {DEFAULT_NETWORK: "joined"} if "default" in config.get("networks", {}) else {}
    digests = {  # they outlast a rename of the folder
        key: _digest(text.replace(folder, ".").removeprefix(f"{merged['name']}_")) for key, text in unsupported.items()
    }
    reading = Reading(values=values, unsupported=digests, variables=variables, unknown=frozenset(unknown))
    return _for_deployment(reading, spec)


def _for_deployment(reading: Reading, spec: ClusterSpec) -> Reading:
    """Return the reading with the keys as unsupported that only the nodes of one machine can get."""
    if not spec.hosts:
        return reading
    values = {key: value for key, value in reading.values.items() if kind_of(key) in _OVER_HOSTS}
    others = {
        key: _digest(value)
        for key, value in reading.values.items()
        if key not in values and key != DEFAULT_NETWORK and kind_of(key) != NETWORK
    }
    return replace(reading, values=values, unsupported={**reading.unsupported, **others})


def _values(compose: ComposeSpec, parameters: Mapping[str, str], env: Mapping[str, str]) -> dict[str, str]:
    limits = {
        "mem_limit": compose.memory and f"{parse_size(compose.memory) >> 20}m",
        "cpus": compose.cpus and f"{compose.cpus:g}",
        "shm_size": f"{parse_size(compose.shm_size) >> 20}m",
        "platform": compose.platform,
        "extra_hosts": " ".join(sorted(each.replace("=", ":", 1) for each in compose.extra_hosts)),
        "dns": " ".join(compose.dns),
        "dns_search": " ".join(compose.dns_search),
    }
    return {
        **{key: str(value) for key, value in limits.items() if value},
        **{f"{MOUNT} {entry.split(':')[1]}": entry for entry in compose.volumes},
        **{f"{NETWORK} {name}": "joined" for name in compose.networks},
        **{f"{SETTING} {name}": value for name, value in parameters.items()},
        **_variables(env),
    }


def _own_variables(variables: Mapping[str, str], of_image: Mapping[str, str]) -> dict[str, str]:
    """Return the entries of `.env` for the variables that the image does not set."""
    own = {name: value for name, value in variables.items() if of_image.get(name) != value}
    return container_settings.env_entries(ContainerSettings(own_environment=own))


def _variables(env: Mapping[str, str]) -> dict[str, str]:
    own = {key.removeprefix(SERVER_ENV): value for key, value in env.items() if key.startswith(SERVER_ENV)}
    return {f"{VARIABLE} {name}": _digest(value) for name, value in own.items()}


def _compose(container: ContainerSettings, spec: ClusterSpec, data: str) -> tuple[ComposeSpec, AdoptedVolume]:
    """Return the table `[compose]` that an adoption of this container would write, and its data volume."""
    # After a major upgrade the service may still have the layout of its former version.
    layout = image_layout(spec.postgres)
    paths = [data] if data else [layout.data] * nearest_version(spec.postgres).volume_above_data + [_DATA_BEFORE_18]
    found = (AdoptedVolume.of(container.mounts, path, spec.postgres) for path in paths)
    volume = next(filter(None, found), AdoptedVolume(volume="no volume", mount=paths[0], before=".", after="."))
    return container_settings.carry_over(ComposeSpec(), container, volume, connects_out=True), volume


def _container_settings(merged: Mapping[str, Any], name: str) -> ContainerSettings:
    """Return the settings of the container that Compose would create for a service."""
    config = merged["services"][name]
    limits = config.get("deploy", {}).get("resources", {}).get("limits", {})
    hosts = config.get("extra_hosts") or ()
    mounts = (each for each in compose_project.mounts(merged, name) if each["type"] in {"volume", "bind"})
    return ContainerSettings(
        mounts=tuple(
            Mount(each.get("source", ""), each["target"], "source" not in each, bool(each.get("read_only")))
            for each in mounts
        ),
        own_environment={key: value or "" for key, value in (config.get("environment") or {}).items()},
        memory=max(int(limits.get("memory") or config.get("mem_limit") or 0), 0),
        cpus=round(float(limits.get("cpus") or config.get("cpus") or 0), 3),
        shm_size=int(config.get("shm_size") or 0),
        networks={merged["networks"][key]["name"]: False for key in config.get("networks", {})},
        extra_hosts=tuple(f"{host}:{hosts[host]}" for host in hosts) if isinstance(hosts, dict) else tuple(hosts),
        dns=tuple(config.get("dns") or ()),
        dns_search=tuple(config.get("dns_search") or ()),
    )


def _mounted_files(merged: Mapping[str, Any], name: str, container: ContainerSettings) -> MountedFiles:
    folders, texts = {each.at: each.source for each in container.mounts if each.source.startswith("/")}, {}
    for used in merged["services"][name].get("configs", ()):
        declared, at = merged["configs"][used["source"]], str(PurePosixPath("/", used.get("target", used["source"])))
        if "file" in declared:
            folders[at] = declared["file"]
        elif "content" in declared:
            texts[at] = declared["content"]
    return MountedFiles(folders, texts)


def _settings(
    config: Mapping[str, Any], files: MountedFiles, data: PurePosixPath, spec: ClusterSpec
) -> tuple[dict[str, str], dict[str, str]]:
    """Return the settings that the nodes can get, and by key those that they cannot get, with other such files."""
    settings, words = server_settings.command_settings(config.get("command") or ())
    unsupported = {"command": " ".join(words)} if words else {}
    named, usual = settings.pop("config_file", None), str(data / "postgresql.conf")
    if path := named or (usual if usual in {*files.folders, *files.texts} else None):
        try:
            settings = server_settings.file_settings(PurePosixPath(path), files) | settings
        except OSError:
            unsupported["config_file"] = path
    others = {path for path in (*files.folders, *files.texts) if path.endswith(".conf")} - files.parsed
    for path in others | {settings[name] for name in ("hba_file", "ident_file") if name in settings}:
        with suppress(OSError):  # the setting is an unsupported key, too
            unsupported[f"file {path}"] = files.read(PurePosixPath(path))
    if settings.get("wal_level", "").lower() == "replica":  # the default
        del settings["wal_level"]
    kept, dropped = rules.split_settings(settings, len(spec.nodes))
    return kept, unsupported | {f"{SETTING} {name}": settings[name] for name in dropped}


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:16]
