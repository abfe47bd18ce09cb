"""`.haop/adopt.json`: how far an adoption, or its undoing, has come; the same command resumes from there."""

import json
import re
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Self

from haop.adoption.types import Account, Adoption, ComposeProject, Override, Taken
from haop.errors import Refused
from haop.project import STATE
from haop.system import state_file

_NAME = "adopt.json"


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """It has no password."""

    container: str
    id: str
    taken: Taken
    accounts: tuple[Account, ...]
    undo: tuple[str, ...]
    override: Override | None = None  # of an adoption in place
    prepared: bool = False  # all that needs the old server is done
    moved: bool = False  # the data directory is the cluster's
    done: bool = False
    released: bool = False  # by --undo: the cluster has stopped, with db1 as its primary

    @classmethod
    def of(cls, decided: Adoption) -> Self:
        """Before its first step."""
        old = decided.container
        return cls(
            container=old.name,
            id=old.id,
            taken=decided.taken,
            accounts=decided.accounts,
            undo=decided.undo,
            override=decided.override,
        )

    @classmethod
    def read(cls, folder: Path) -> Self | None:
        """That of a project; None if it was not adopted."""
        try:
            values = json.loads(path(folder).read_text(encoding="utf-8"))
        except (OSError, ValueError):
            return None
        if override := values.get("override"):
            values["override"] = Override(**{**override, "project": ComposeProject(**override["project"])})
        accounts = tuple(Account(**account) for account in values["accounts"])
        return cls(**{**values, "taken": Taken(**values["taken"]), "accounts": accounts, "undo": tuple(values["undo"])})

    def save(self, folder: Path, **steps: bool) -> Self:
        """Write it, with these steps done."""
        changed = replace(self, **steps)  # type: ignore[arg-type]  # only the fields of steps
        state_file.replace(path(folder), json.dumps(asdict(changed), indent=2))
        return changed

    @property
    def restart(self) -> str:
        """The restart policy that the old container had."""
        found = re.search(r"--restart=(\S+)", " ".join(self.undo))
        return found[1] if found else "no"


def require_settled(folder: Path) -> None:
    """Refuse while the data are not the cluster's: another command's hints would lead to a standby with old data.

    Raises:
        Refused: an adoption in place, or its undoing, was interrupted.
    """
    found = Record.read(folder)
    if found and found.released:
        raise Refused("haop adopt --undo was interrupted", hint="complete it: haop adopt --undo")
    if found and found.override and not found.moved:
        hint = f"complete it: haop adopt {found.override.service}; or give it up: haop adopt --undo"
        raise Refused("the adoption was interrupted before the cluster got the data", hint=hint)


def path(folder: Path) -> Path:
    """Its file in a project's folder."""
    return folder / STATE / _NAME
