"""One haop command at a time changes a cluster over several hosts, whoever runs it and wherever: a lock in etcd.

It lies there under a lease. A command that is killed, or a laptop that is closed, frees it after some seconds.
"""

import json
import signal
import threading
from base64 import b64decode, b64encode
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Any

from haop.errors import ConnectionFailed, Refused
from haop.etcd import client
from haop.model.service import Endpoint

_LEASE_SECONDS, _RENEWAL_SECONDS = 15, 4.0


class SharedLock:
    """The lock of one cluster, for one command."""

    def __init__(self, members: Sequence[Endpoint], tls: Path, key: str, record: Mapping[str, str]) -> None:
        self._members = members
        self._tls = tls
        self._key = b64encode(key.encode()).decode()
        self._record = record
        self._lease = ""
        self.lost = False  # its lease ended while the command ran: this machine slept, or was cut off
        self._over = threading.Event()

    def acquire(self) -> bool:
        """Hold it from now on. False if etcd has no majority, as in a cluster that has not been started yet.

        Raises:
            Refused: another command holds it.
        """
        if self._lease:
            return True
        try:
            lease = str(self._ask("lease/grant", {"TTL": _LEASE_SECONDS})["ID"])
            free = {"key": self._key, "target": "VERSION", "result": "EQUAL", "version": 0}
            value = b64encode(json.dumps(self._record).encode()).decode()
            done = self._ask(
                "kv/txn",
                {
                    "compare": [free],
                    "success": [{"request_put": {"key": self._key, "value": value, "lease": lease}}],
                    "failure": [{"request_range": {"key": self._key}}],
                },
            )
        except ConnectionFailed:
            return False
        if not done.get("succeeded"):
            self._ask("lease/revoke", {"ID": lease})
            found = done["responses"][0]["response_range"]["kvs"][0]
            holder = json.loads(b64decode(found["value"]))
            if holder.get("place") != self._record["place"]:
                raise _refusal(holder)
            # A command of this very folder, which this one has locked: it was killed, or etcd ended before it did.
            self._ask("lease/revoke", {"ID": found["lease"]})
            return self.acquire()
        self._lease = lease
        threading.Thread(target=self._renew, daemon=True, name="lock in etcd").start()
        return True

    def release(self) -> None:
        """Free it, if this command holds it."""
        self._over.set()
        if self._lease:
            with suppress(ConnectionFailed):  # its lease ends soon
                self._ask("lease/revoke", {"ID": self._lease})
            self._lease = ""

    def _renew(self) -> None:
        """Until the end, or until another command may hold it: then this one is interrupted as by Ctrl-C."""
        while not self._over.wait(_RENEWAL_SECONDS):
            with suppress(ConnectionFailed):
                if not self._ask("lease/keepalive", {"ID": self._lease}).get("result", {}).get("TTL"):
                    self.lost = not self._over.is_set()
                    break
        if self.lost:
            signal.raise_signal(signal.SIGINT)

    def _ask(self, what: str, document: Mapping[str, Any]) -> Mapping[str, Any]:
        return client.ask(self._members, self._tls, what, document)


def _refusal(holder: Mapping[str, str]) -> Refused:
    since = datetime.fromisoformat(holder["since"])
    return Refused(
        f"`haop {holder['command']}` has been running on this cluster since {since.astimezone():%H:%M:%S}, started by "
        f"{holder['actor']} on {holder['machine']}",
        hint="wait until it ends; haop status works meanwhile",
    )
