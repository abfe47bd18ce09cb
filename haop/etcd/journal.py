"""Documents in etcd, ordered by their time, that expire."""

import json
from base64 import b64decode, b64encode
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from haop.errors import ConnectionFailed
from haop.etcd import client, https
from haop.model.service import Endpoint

_WRITE_SECONDS = 1.0  # a command waits for it, and does not need it


def add(members: Sequence[Endpoint], tls: Path, folder: str, documents: Mapping[str, Any], oldest: str) -> None:
    """Write documents by their names, and delete those whose names sort before `oldest`.

    Raises:
        ConnectionFailed: no member accepts that.
    """
    puts = [
        {"request_put": {"key": _coded(folder + name), "value": _coded(json.dumps(document))}}
        for name, document in documents.items()
        if name >= oldest
    ]
    delete = {"request_delete_range": {"key": _coded(folder), "range_end": _coded(folder + oldest)}}
    _transact(members, tls, {"success": [delete, *puts]}, _WRITE_SECONDS)


def read(members: Sequence[Endpoint], tls: Path, *prefixes: str) -> list[list[bytes]]:
    """For each prefix, the values of the keys that have it; also from a member without a majority.

    Raises:
        ConnectionFailed: no member answers.
    """
    ranges = [
        {"request_range": {"key": _coded(prefix), "range_end": _coded(f"{prefix}~"), "serializable": True}}
        for prefix in prefixes
    ]
    answers = _transact(members, tls, {"success": ranges}, https.SECONDS)["responses"]
    return [[b64decode(each.get("value", "")) for each in one["response_range"].get("kvs", ())] for one in answers]


def _transact(members: Sequence[Endpoint], tls: Path, document: Mapping[str, Any], seconds: float) -> Any:
    for member in client.silent_last(members):
        with suppress(ConnectionFailed):
            answer = https.ask(member, tls, "/v3/kv/txn", method="POST", document=document, seconds=seconds)
            if answer.accepted:
                return answer.body
    raise ConnectionFailed("no member of etcd answers")


def _coded(text: str) -> str:
    return b64encode(text.encode()).decode()
