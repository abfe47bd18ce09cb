"""The index: the machine's record in the store, encrypted. The one recovery file opens it, and it opens each stack."""

import hashlib
import json
import secrets
import time
from collections.abc import Mapping
from dataclasses import asdict, replace
from datetime import datetime

from haop.backup.service import as_of
from haop.backup.store import recovery_file
from haop.backup.store.access import PASSWORD, STORE, StoreAccess
from haop.backup.store.client import StoreClient
from haop.core.state.record import converted, locked_folder
from haop.errors import HaopError, Refused
from haop.machine import home, members
from haop.machine.records import HOME, INDEXED, RECOVERY_FILE, Indexed, Machine
from haop.system.clock import SYSTEM_CLOCK

_FORMAT = 1
_WRONG_PASSWORD = f"use the recovery file with the {PASSWORD} of that machine"
_HEADER = """# The recovery file of a whole machine, written by haop.
# Keep it secret, and not only on that machine.
# After the loss of that machine, run this on a new one, in any folder:
#
#   haop restore machine {file} --production
#
"""


class Superseded(Refused):
    """The store's index is that of another machine, which a restore has made production."""


def read(client: StoreClient, store_time: datetime | None = None) -> Machine | None:
    """Return the machine of a store's index, with the keys that have opened it; None if the store is empty."""
    return parse(client.run(*as_of(store_time), "index"), client.access)


def parse(text: str, access: StoreAccess, *, if_unreadable: str = _WRONG_PASSWORD) -> Machine | None:
    """Return the machine of an index that was read with this access; None for an empty text.

    `if_unreadable` is the hint for a store that the password does not open.
    """
    if not text.strip():
        return None
    if text.strip() == "unreadable":
        raise Refused(f"{access.url} has other files, or an index with another {PASSWORD}", hint=if_unreadable)
    try:
        document = json.loads(text)
        if document["format"] > _FORMAT:
            raise ValueError("a later release has written it")  # noqa: TRY301 - it has the same way out
        stored = converted(document["machine"], Machine)
    except (ValueError, KeyError, TypeError) as error:
        hint = "install a haop that is at least as new as the machine's"
        raise Refused(f"the index of the machine cannot be read: {error}", hint=hint) from error
    return with_store(stored, access)


def with_store(stored: Machine, access: StoreAccess) -> Machine:
    """Return the machine with another access to its store, as after a new key, or a copy of the whole store."""
    machine = replace(stored, store=access.variables)
    own = (member for member in stored.members.values() if members.is_in_store(member.store, stored.store))
    prefixes = ((member, member.store[STORE].rpartition("/")[2]) for member in own)
    return machine.with_members(
        *(replace(member, store=_moved(member.store, machine, name)) for member, name in prefixes)
    )


def digest(machine: Machine) -> str:
    """Return a digest that changes with all that the index has."""
    return hashlib.sha256(_text(machine).encode()).hexdigest()


def publish(*, in_container: bool = True, takes_back: bool = False) -> None:
    """Store the machine's record unless the store has it, read it back, and record the result. Raises `HaopError`.

    With `takes_back`, it replaces the index of a machine that has taken this one's place.
    """
    (turn := HOME / "index").mkdir(exist_ok=True)
    with locked_folder(turn):
        machine, before = home.require(), INDEXED.read(HOME) or Indexed()
        if not machine.store:
            return
        try:
            client = StoreClient(StoreAccess.from_variables(machine.store), in_container)
            stored_digest = digest(_store(machine, client, takes_back=takes_back))
        except HaopError as error:
            is_superseded = isinstance(error, Superseded)
            INDEXED.write(HOME, replace(before, at=time.time(), problem=error.message, is_superseded=is_superseded))
            raise
        INDEXED.write(HOME, Indexed(digest=stored_digest, at=time.time()))


def write_recovery_file(variables: Mapping[str, str]) -> bool:
    """Write the recovery file, and return whether it is new. That of other backups is set aside."""
    path = RECOVERY_FILE.path(HOME)
    if (present := recovery_variables()) == variables:
        return False
    if path.exists() and not recovery_file.opens_same_backups(present, variables):
        path.rename(HOME / f"former-{SYSTEM_CLOCK.now():%Y%m%dT%H%M%S}-{path.name}")
    RECOVERY_FILE.write(HOME, recovery_file.render("machine", variables, _HEADER))
    return True


def recovery_variables() -> dict[str, str]:
    """Return the variables of the recovery file; none if it is missing or cannot be read."""
    return recovery_file.read_if_intact(RECOVERY_FILE.path(HOME))


def _store(machine: Machine, client: StoreClient, *, takes_back: bool) -> Machine:
    if (stored := read(client)) and stored.id not in {machine.id, machine.replaces} and not takes_back:
        hint = "if this machine is production nevertheless, give it a new store: haop protect --all --offsite URL"
        raise Superseded(f"another machine has taken {members.root_of(machine.store)} over", hint=hint)
    if stored and digest(stored) == digest(machine):
        return machine
    if takes_back:  # That machine replaces this one's former ID, and would take the index again.
        machine = home.update(lambda present: replace(present, id=secrets.token_hex(8), replaces=""))
    stored = parse(client.run("index", "put", text=_text(machine)), client.access)
    if not (stored and stored.id == machine.id and stored.members.keys() == machine.members.keys()):
        raise HaopError("the store does not return the index that it has got")
    return machine


def _text(machine: Machine) -> str:
    """The times of the attempts would make each attempt an upload."""
    obstacles = {name: replace(obstacle, at=0) for name, obstacle in machine.obstacles.items()}
    return json.dumps({"format": _FORMAT, "machine": asdict(replace(machine, obstacles=obstacles))}, sort_keys=True)


def _moved(variables: Mapping[str, str], machine: Machine, prefix: str) -> dict[str, str]:
    password = {name: value for name, value in variables.items() if name == PASSWORD}
    return {**members.store_for(machine, prefix), **password}
