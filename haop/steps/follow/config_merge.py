"""Takes the source's changes of `haop.toml` and `.env` into a follower's files. What differs here on purpose stays."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from haop.core.project import CONFIG, ENV, Edit, Project, env_file, toml_text
from haop.core.state.records import pairing
from haop.core.state.records.pairing import BASE_FILES, PEER_FILES
from haop.model.config import reading
from haop.steps.follow import peer_files
from haop.steps.peer.settings import TABLE

type _Key = tuple[str, str]  # a table and a key; the key "" stands for the table itself

# The version and the image belong to the data that are here: `haop follow` changes them together.
_LOCAL_KEYS = {("cluster", "name"), ("cluster", "postgres"), ("compose", "image"), ("", "nodes")}


def changed_names(project: Project) -> list[str]:
    """Return the keys of `haop.toml` and `.env` that the source has changed since this follower last merged them.

    This reads the stored copies of the source's files.
    """
    return _changes(project, *_stored_files(project))


def undecided_names(project: Project) -> list[str]:
    """Return the keys that differ from the source's, if the base of the merge is damaged; passwords of roles apart.

    Without the base, only the user knows which of them differ on purpose.
    """
    if not _is_base_damaged(project):
        return []
    own = {CONFIG: project.config, ENV: project.text(ENV)}
    names = _changes(project, own, peer_files.read(project.records, PEER_FILES))
    return [name for name in names if not peer_files.is_role_password(name)]


def _is_base_damaged(project: Project) -> bool:
    return BASE_FILES.exists(project) and BASE_FILES.read(project) is None


def _stored_files(project: Project) -> tuple[dict[str, str], dict[str, str]]:
    """Return the base and the source's files. With a damaged base, only the roles' passwords count as changed."""
    base, theirs = (peer_files.read(project.records, name) for name in (BASE_FILES, PEER_FILES))
    return base or (theirs if _is_base_damaged(project) else {}), theirs


def advance_merge_base(project: Project) -> None:
    """Make the source's files the base of later merges, if none of their changes is pending.

    Once both machines have a value, it no longer counts as this one's own change.
    """
    base, theirs = (peer_files.read(project.records, name) for name in (BASE_FILES, PEER_FILES))
    if theirs and base != theirs and not (_changes(project, base, theirs) or undecided_names(project)):
        # A command may have stored newer files meanwhile.
        BASE_FILES.update(project, lambda present: theirs if (present or {}) == base else present)


def _changes(project: Project, base: Mapping[str, str], theirs: Mapping[str, str]) -> list[str]:
    if not (base and theirs):
        return []
    names = [".".join(filter(None, key)) for key in _changed_keys(project, base, theirs)]
    return [*names, *_changed_variables(_base_variables(project, base, theirs), project.text(ENV), theirs[ENV])]


def _changed_keys(project: Project, base: Mapping[str, str], theirs: Mapping[str, str]) -> list[_Key]:
    if base == theirs:
        return []
    keys, wanted = _keys(project.config), _merged_keys(base[CONFIG], project.config, theirs[CONFIG])
    return [key for key in keys | wanted if keys.get(key) != wanted.get(key)]


def _base_variables(project: Project, base: Mapping[str, str], theirs: Mapping[str, str]) -> str:
    """Return the `.env` that is the base of the merge; on a follower it has this machine's role passwords.

    A follower has its source's roles, so their passwords cannot differ on purpose, also not on a former source.
    """
    if pairing.stage_of(project.records) is not pairing.Stage.FOLLOWER:
        return base[ENV]
    own, wanted = env_file.values(project.text(ENV)), env_file.values(theirs[ENV])
    keys = [key for key in wanted if peer_files.is_role_password(key) and own.get(key) != wanted[key]]
    return env_file.with_values_of(base[ENV], project.text(ENV), keys)


@dataclass(frozen=True, slots=True)
class PendingChanges:
    """The source's changes of `haop.toml` and `.env` that this machine has not applied yet."""

    names: list[str]
    parts: list[str]  # of haop.toml that can be taken alone: each setting of PostgreSQL, and each other table
    variables: Edit
    base: Mapping[str, str] = field(repr=False)
    theirs: Mapping[str, str] = field(repr=False)

    def settings(self, parts: Collection[str]) -> Edit:
        """Return the edit of `haop.toml` that takes over only these parts."""
        skipped = {*self.parts} - {*parts}
        return Edit(CONFIG, partial(merged_config, self.base[CONFIG], theirs=self.theirs[CONFIG], skipped=skipped))

    def note_applied(self, project: Project) -> None:
        """Make the source's files the base of later merges, and remember the passwords that they replace."""
        peer_files.record_earlier_passwords(project.records, BASE_FILES, self.theirs)
        if not undecided_names(project):
            peer_files.write(project.records, BASE_FILES, self.theirs)


def pending(project: Project) -> PendingChanges | None:
    """Return the unapplied changes in the stored copy of the source's `haop.toml` and `.env`, or None."""
    base, theirs = _stored_files(project)
    if not (names := _changes(project, base, theirs)):
        return None
    parts = dict.fromkeys(filter(None, map(_part, _changed_keys(project, base, theirs))))
    variables = Edit(ENV, partial(merged_variables, _base_variables(project, base, theirs), theirs=theirs[ENV]))
    return PendingChanges(names, [*parts], variables, base, theirs)


def _part(key: _Key) -> str | None:
    table, name = key
    if table.startswith("postgres."):
        return f"{table}.{name}" if name else None
    return table or name


def merged_config(base: str, own: str, theirs: str, skipped: Collection[str] = ()) -> str:
    """Return this machine's `haop.toml` with the other machine's changes since `base`, except the `skipped` parts.

    Raises:
        Refused: the text cannot be edited.
    """
    document: dict[str, Any] = {}
    for (name, key), value in _merged_keys(base, own, theirs, skipped=skipped).items():
        table = document
        for part in filter(None, name.split(".")):
            table = table.setdefault(part, {})
        if key:
            table[key] = value
    return toml_text.with_document(own, document)


def merged_variables(base: str, own: str, theirs: str) -> str:
    """Return this machine's `.env` with the other machine's changes since `base`."""
    return env_file.with_values_of(own, theirs, _changed_variables(base, own, theirs))


def _changed_variables(*texts: str) -> list[str]:
    base, own, theirs = map(env_file.raw_values, texts)
    return [key for key in base | theirs if key != "CLUSTER_ID" and base.get(key) == own.get(key) != theirs.get(key)]


def _merged_keys(*texts: str, skipped: Collection[str] = ()) -> dict[_Key, Any]:
    base, own, theirs = map(_keys, texts)

    def value(key: _Key) -> Any:
        is_own = key in _LOCAL_KEYS or key[0] == TABLE or own.get(key) != base.get(key) or _part(key) in skipped
        return (own if is_own else theirs).get(key)

    found = {key: each for key in own | theirs if (each := value(key)) is not None}
    kept = {table for table, _ in _LOCAL_KEYS} | {table for table, key in found if not key}
    kept |= {table.rpartition(".")[0] for table in kept}  # one that has only dotted keys is still there
    found = {key: each for key, each in found.items() if key[0] in kept}  # a table that was removed there goes whole
    return {(table, ""): True for table, _ in found if table} | found


def _keys(text: str) -> dict[_Key, Any]:
    return dict(_flattened(reading.parse(reading.normalise_text(text)), ""))


def _flattened(table: Mapping[str, Any], name: str) -> Iterator[tuple[_Key, Any]]:
    if name and not (table and all(isinstance(value, dict) for value in table.values())):
        yield (name, ""), True
    for key, value in table.items():
        if isinstance(value, dict):
            yield from _flattened(value, f"{name}.{key}" if name else key)
        else:
            yield (name, key), value
