"""Compares an adopted service with its last reading, and with the cluster's configuration. Pure."""

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from haop.model.config import secret_settings
from haop.model.config.spec import ClusterSpec
from haop.model.values import parse_duration, parse_size
from haop.steps.drift.keys import DEFAULT_NETWORK, MOUNT, NETWORK, SETTING, VARIABLE, kind_of, name_of
from haop.steps.drift.records import Baseline

if TYPE_CHECKING:
    from haop.steps.adoption.facts import OldServer
    from haop.steps.drift.reading import Reading

_BOOLEANS = {"true": "on", "yes": "on", "1": "on", "false": "off", "no": "off", "0": "off"}
_TEXTS_IN_ANY_CASE = frozenset({"client_encoding", "datestyle", "log_connections", "timezone"})
_HARMLESS = re.compile(r"[\w ,.+/-]{0,60}")  # a command or a connection string may have a password


class Definition(NamedTuple):
    """What PostgreSQL knows about a setting."""

    default: str
    unit: str | None
    is_text: bool = False  # each other spelling is another value


@dataclass(frozen=True, slots=True, kw_only=True)
class Drift:
    """One key that an owner has changed, and that not all nodes have."""

    key: str
    value: str | None  # None: it was removed
    of_cluster: str | None
    is_supported: bool = True  # whether `haop.toml` can have it
    is_conflict: bool = False  # `haop.toml` was edited, too

    def __str__(self) -> str:
        kind, name = kind_of(self.key), name_of(self.key)
        label = name if kind == SETTING else self.key
        if not self.is_supported:
            return f"{label} (the nodes cannot get it)"
        if self.key == DEFAULT_NETWORK:
            return f"{'joined' if self.value else 'left'} the default network"
        if kind == NETWORK:
            return f"{'joined' if self.value else 'left'} the network {name}"
        is_shown = kind != VARIABLE and (kind != SETTING or all(_is_public(name, each) for each in self._values))
        new = "removed" if self.value is None else f"= {self.value}" if is_shown else "changed"
        if kind == MOUNT and self.value:
            label, new = MOUNT, self.value
        other = f"has {self.of_cluster or 'none'}" if is_shown else "has another value"
        file = ".env" if kind == VARIABLE else "haop.toml"
        if self.is_conflict:
            return f"{label} {new} ({file} was edited too, and {other})"
        return f"{label} {new} ({file} {other})" if self.of_cluster and is_shown else f"{label} {new}"

    @property
    def _values(self) -> tuple[str, str]:
        return self.value or "", self.of_cluster or ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Comparison:
    """The keys of a service beside those of the cluster."""

    service: Reading
    cluster: Mapping[str, str]
    major: int
    definitions: Mapping[str, Definition]  # of the settings; empty without a primary

    def edited(self, baseline: Baseline) -> list[str]:
        """Return the keys that the nodes can get, and that were edited since the baseline.

        An edit that was carried halfway counts, even if the service is as before again.
        """
        keys = {*baseline.service, *self.service.values, *baseline.written} - {*self.service.unsupported}
        return sorted(
            key
            for key in filter(self.service.covers, keys)
            if self._is_haops(key, baseline)
            or not self.is_same(key, self.service.values.get(key), baseline.service.get(key))
        )

    def _is_haops(self, key: str, baseline: Baseline) -> bool:
        """Return whether the cluster's value of a key is from an attempt to carry an edit that was not completed."""
        return any(self.is_same(key, self.cluster.get(key), each) for each in baseline.written.get(key, ()))

    def drifts(self, baseline: Baseline) -> Iterator[Drift]:
        """Yield the edits since the baseline that the cluster's configuration lacks."""
        for key in self.edited(baseline):
            if not self.agrees(key):
                present = self.cluster.get(key)
                is_known = self.is_same(key, present, baseline.cluster.get(key)) or self._is_haops(key, baseline)
                is_conflict = key != DEFAULT_NETWORK and not is_known
                yield Drift(key=key, value=self.service.values.get(key), of_cluster=present, is_conflict=is_conflict)
        for key, digest in sorted(self.service.unsupported.items()):
            if digest != baseline.service.get(key):
                yield Drift(key=key, value=digest, of_cluster=None, is_supported=False)

    def agrees(self, key: str) -> bool:
        """Return whether the cluster's configuration has the service's value of a key."""
        value, present = self.service.values.get(key), self.cluster.get(key)
        if kind_of(key) == NETWORK and not any(kind_of(each) == NETWORK for each in self.cluster):
            return True  # the nodes join the service's networks only if a server connects to other services
        return self.is_same(key, value, present) or self.is_same(key, self.wanted(key), present)

    def wanted(self, key: str) -> str | None:
        """Return the value that the cluster's configuration needs for a key of the service; None: no such key."""
        value, name = self.service.values.get(key), name_of(key)
        if kind_of(key) != SETTING or (name == "max_connections" and value and not value.isdecimal()):
            return value
        from haop.steps.adoption import rules  # noqa: PLC0415 - takes 15 ms; `haop status` loads this module

        return rules.as_in_plain_container({} if value is None else {name: value}, self.major).get(name)

    def is_same(self, key: str, first: str | None, second: str | None) -> bool:
        """Return whether two values of a key mean the same."""
        if kind_of(key) != SETTING:
            return first == second
        return is_same_setting(first, second, self.definitions.get(name_of(key)))

    def first_baseline(self, *, trusted: frozenset[str]) -> Baseline:
        """Return a baseline with which each declared key is compared with the cluster's configuration.

        The kinds in `trusted` count as read, whatever the cluster has.
        """
        values = {
            key: value for key, value in self.service.values.items() if kind_of(key) in trusted or self.agrees(key)
        }
        if DEFAULT_NETWORK in self.cluster and kind_of(DEFAULT_NETWORK) not in trusted:
            values[DEFAULT_NETWORK] = self.cluster[DEFAULT_NETWORK]
        if "shm_size" not in values and self.service.values.get("shm_size") == "256m":  # the service sets none
            values["shm_size"] = "256m"
        return Baseline({**values, **self.service.unsupported}, dict(self.cluster))

    def advanced(self, baseline: Baseline) -> Baseline:
        """Return the baseline with the present values of the keys on which service and cluster agree."""
        service, cluster = dict(baseline.service), dict(baseline.cluster)
        for key in filter(self.service.covers, {*service, *cluster, *self.service.values, *self.cluster}):
            if key not in self.service.unsupported and self.agrees(key):
                for stored, present in ((service, self.service.values), (cluster, self.cluster)):
                    stored.pop(key, None)
                    stored.update({key: present[key]} if key in present else {})
        settled = {key for key in baseline.written if self.service.covers(key) and self.agrees(key)}
        return Baseline(service, cluster, written={k: v for k, v in baseline.written.items() if k not in settled})


def settings_left_behind(spec: ClusterSpec, server: OldServer, definitions: Mapping[str, Definition]) -> list[str]:
    """Return the cluster's settings that the single container lacks after an undo, without their secrets."""
    from haop.steps.adoption import rules  # noqa: PLC0415 - takes 15 ms; `haop status` loads this module

    present = rules.as_in_plain_container(rules.carried_settings(server, len(spec.nodes))[0], server.major)
    return [
        f"{name} = {value}" if _is_public(name, value) else name
        for name, value in spec.parameters.items()
        if not is_same_setting(value, present.get(name), definitions.get(name))
        and not (secret_settings.key_of(value) and name in present)
    ]


def definition_of(name: str, default: str, unit: str | None, kind: str) -> Definition:
    """Return the definition of a setting, from its row of `pg_settings`; `kind` is the column `vartype`."""
    return Definition(default, unit, is_text=kind == "string" and name not in _TEXTS_IN_ANY_CASE)


def is_same_setting(first: str | None, second: str | None, definition: Definition | None) -> bool:
    """Return whether two values of a PostgreSQL setting mean the same; None is the setting's default.

    >>> is_same_setting("8192", "8MB", Definition("4096", "kB")), is_same_setting("4MB", None, Definition("4096", "kB"))
    (True, True)
    >>> is_same_setting("1000", "1min", Definition("0", "ms")), is_same_setting("True", "on", Definition("off", None))
    (False, True)
    """
    if first == second or not definition:
        return first == second
    one, other = (_meaning(definition.default if each is None else each, definition) for each in (first, second))
    return one == other


def _meaning(value: str, definition: Definition) -> str | float:
    if definition.is_text:
        return value
    text, unit = value.strip().lower(), definition.unit
    if definition.default in {"on", "off"}:
        return _BOOLEANS.get(text, text)
    with suppress(ValueError):
        if not unit:
            return float(text)
        parse = parse_size if unit.endswith("B") else parse_duration
        with suppress(ValueError):
            return float(text) * parse(unit if unit[0].isdigit() else f"1{unit}")
        return parse(text)
    return text


def _is_public(name: str, value: str) -> bool:
    is_secret = "." in name or name.endswith(("_command", "_conninfo"))  # an application may name its key anything
    return not is_secret and bool(_HARMLESS.fullmatch(value))
