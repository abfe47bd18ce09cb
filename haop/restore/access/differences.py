"""Names the attributes of roles, the rules and the settings that differ between the target and today. Pure."""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import PurePosixPath

from haop.restore.access.state import Access

ALTER_SYSTEM = "postgresql.auto.conf"
_RULES = ("pg_hba.conf", "pg_ident.conf")
_SETTING = re.compile(r"\s*([\w.]+)\s*=?\s*('(?:[^']|'')*'|[^#\s]*)")
# haop and Patroni set these for each node and its role.
_OF_NODE = re.compile(r"primary_|recovery_|restore_command|synchron\w+_standby_|haop[._]|cluster_name|include")
_MAY_BE_SECRET = re.compile(r"[.]|conninfo|command")  # a name with a dot is an extension's or the application's
_OPTION = re.compile(r"\s+\w+=.*")  # of a rule's method, such as the password for an LDAP server


def of_catalogue(target: Access, today: Access, ignored: Collection[str]) -> Iterator[str]:
    """Yield what ALTER ROLE and ALTER DATABASE have changed, apart from passwords. It goes back with the data."""
    for name in sorted((target.roles.keys() | today.roles.keys()) - {*ignored}):
        if name not in target.roles:
            yield f"the role {name} was created after the target, and no longer exists afterwards"
        elif name not in today.roles:
            yield f"the role {name} was dropped after the target, and comes back with its password of then"
        elif (then := target.roles[name].attributes) != (now := today.roles[name].attributes):
            yield f"the role {name} goes back to {' '.join(then)}; today it has {' '.join(now)}"
    for holder in sorted(target.settings.keys() | today.settings.keys()):
        earlier, present = (
            dict(line.partition("=")[::2] for line in state.settings.get(holder, ())) for state in (target, today)
        )
        for name, before, after in _changed(earlier, present):
            yield f"the setting {name} of {holder} goes back to {before}; today it has {after}"


def of_files(target: Access, today: Access, at: float, *, keeps_alter_system: bool) -> Iterator[str]:
    """Yield how today's configuration files differ from the backup's. The WAL has no change of a file.

    Args:
        target: the recovered data.
        today: the server whose data they replace.
        at: the time of the target. A file that stays, and was not edited since, is that of the target.
        keeps_alter_system: whether the file of ALTER SYSTEM stays, as all others do.
    """
    for path, edited_at in sorted(today.edited_at.items()):
        then, now = target.files.get(path), today.files.get(path)
        if path == ALTER_SYSTEM and not keeps_alter_system:
            for name, before, after in _changed(_settings(then or ""), _settings(now or "")):
                yield f"the setting {name} of ALTER SYSTEM gets {before} from the backup; today it has {after}"
        elif edited_at <= at or PurePosixPath(path).name.startswith("haop"):
            continue
        elif then is None or now is None:
            yield f"{path} was written after the target, and stays as it is"
        elif path in _RULES:
            yield from _of_rules(path, _rules(then), _rules(now))
        else:
            source = "ALTER SYSTEM" if path == ALTER_SYSTEM else path
            for name, before, after in _changed(_settings(then), _settings(now)):
                yield f"the setting {name} of {source} keeps {after}; the backup has {before}"


def _of_rules(path: str, then: list[str], now: list[str]) -> Iterator[str]:
    for rule in (rule for rule in now if rule not in then):
        yield f"{path} keeps the rule '{_OPTION.sub('', rule)}', which the backup does not have"
    for rule in (rule for rule in then if rule not in now):
        yield f"{path} stays without the rule '{_OPTION.sub('', rule)}', which the backup has"
    if then != now and sorted(then) == sorted(now):
        yield f"{path} keeps today's order of its rules, which is not the backup's"


def _changed(then: Mapping[str, str], now: Mapping[str, str]) -> Iterable[tuple[str, str, str]]:
    """Yield the name of each setting that differs, with its earlier and its present value in words."""

    def shown(name: str, value: str | None, hidden: str) -> str:
        if value is None:
            return "no value"
        return hidden if _MAY_BE_SECRET.search(name) else f"'{value}'"

    for name in sorted(then.keys() | now.keys()):
        if then.get(name) != now.get(name):
            yield name, shown(name, then.get(name), "its earlier value"), shown(name, now.get(name), "a later value")


def _settings(text: str) -> dict[str, str]:
    matches = filter(None, map(_SETTING.match, text.splitlines()))
    return {match[1].lower(): match[2].strip("'") for match in matches if not _OF_NODE.match(match[1].lower())}


def _rules(text: str) -> list[str]:
    return [rule for line in text.splitlines() if (rule := " ".join(line.partition("#")[0].split()))]
