"""Runs Apprise in a child process for each use, which takes about a second.

Apprise loads all its plugins, 20 MiB that Python never frees. If the child fails, the caller does the work itself: an
alert matters more than memory.
"""

import json
import os
import sys
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict
from typing import Any

from haop.errors import CommandFailed
from haop.monitoring import delivery
from haop.monitoring.delivery import Recipient
from haop.monitoring.messages import Message
from haop.system import programs

_REQUEST = "HAOP_DELIVERY"  # a variable, because other users can read arguments
_CHILDREN = threading.Semaphore(2)  # many recipients must not take the database's memory at once


class _ChildRecipient(Recipient):
    def send_with_apprise(self, message: Message) -> bool:
        with suppress(CommandFailed):
            return bool(_ask_child({"recipient": asdict(self), "message": asdict(message)}))
        return super().send_with_apprise(message)


def recipients(urls: Sequence[str]) -> list[Recipient]:
    """Return the recipients of all addresses, without loading Apprise into this process."""
    with suppress(CommandFailed):
        found = _ask_child({"urls": urls})
        return [_ChildRecipient(**{**each, "part": each["part"] and tuple(each["part"])}) for each in found]
    return delivery.recipients(urls)


def _ask_child(request: Mapping[str, object]) -> Any:
    environment = {**os.environ, _REQUEST: json.dumps(request)}
    with _CHILDREN:
        output = programs.run((sys.executable, "-P", "-m", __name__), environment=environment).stdout
    return json.loads(output.splitlines()[-1])  # a plugin may print, too


def _answer(request: Mapping[str, Any]) -> object:
    if "urls" in request:
        return [asdict(each) for each in delivery.recipients(request["urls"])]
    return Recipient(**request["recipient"]).send_with_apprise(Message(**request["message"]))


if __name__ == "__main__":
    sys.stdout.write(f"\n{json.dumps(_answer(json.loads(os.environ.pop(_REQUEST))))}\n")
