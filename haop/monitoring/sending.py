"""Sends a message through Apprise, which knows more than a hundred services, or through a program of the operator."""

import logging
from collections.abc import Mapping, Sequence

from haop.errors import BadConfiguration, CommandFailed
from haop.model.config.sections import ADDRESSES, EXAMPLES
from haop.model.notices import Notice
from haop.system import programs

_PROGRAM = "exec://"
_PROGRAM_SECONDS = 10


def addresses(values: Mapping[str, str]) -> Sequence[str]:
    """Those of `.env`.

    Raises:
        BadConfiguration: there is none.
    """
    if not (urls := values.get(ADDRESSES, "").split()):
        raise BadConfiguration(f".env: {ADDRESSES} is missing or empty", hint=EXAMPLES)
    return urls


def send(number: int, url: str, notice: Notice) -> tuple[str, bool]:
    """Send to the address with that number. Returns what to call it without a secret, and whether it was received.

    Raises:
        BadConfiguration: Apprise is missing.
    """
    name = f"{url.partition(':')[0]} (address {number})"
    if url.startswith(f"{_PROGRAM}/"):
        try:
            programs.run((url.removeprefix(_PROGRAM), notice.title, notice.text), timeout=_PROGRAM_SECONDS)
        except CommandFailed:  # what it has printed may be a secret
            return name, False
        return name, True
    try:
        import apprise  # noqa: PLC0415 - an extra, and takes 300 ms
    except ImportError as error:
        hint = "pipx inject haop apprise (without pipx: pip install apprise)"
        raise BadConfiguration("Apprise is not installed", hint=hint) from error
    logging.getLogger("apprise").propagate = False  # its complaints quote tokens
    if not (service := apprise.Apprise.instantiate(url)):
        return f"address {number}, which Apprise cannot read", False
    return name, bool(
        service.notify(title=notice.title, body=notice.text or notice.title, notify_type=str(notice.mood))
    )
