"""A client for etcd's JSON gateway, with the certificate of this container."""

from base64 import b64decode, b64encode
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple, Self

import requests

FILES = Path("/etc/haop")
_SECONDS = 1.0

Document = dict[str, Any]  # JSON


class Entry(NamedTuple):
    """The value of a key, and the revision of its last change."""

    value: str
    revision: int


def session() -> requests.Session:
    """A session that etcd and Patroni accept."""
    made = requests.Session()
    made.trust_env = False  # Docker passes proxy variables to containers
    made.cert = (str(FILES / "node.crt"), str(FILES / "node.key"))
    made.verify = str(FILES / "ca.crt")
    return made


def encoded(text: str) -> str:
    """Base64, which etcd's gRPC gateway requires for keys and values."""
    return b64encode(text.encode()).decode()


class Keys:
    """The keys under one prefix. Each method raises `requests.RequestException` if no member answers."""

    def __init__(self, members: Sequence[str], prefix: str) -> None:
        """`members` are URLs, in the order in which they are tried."""
        self.members = members
        self._prefix = prefix
        self._session = session()

    @classmethod
    def of_patroni(cls, config: Document) -> Self:
        """The keys of the cluster in this patroni.yml. The node's own host is tried first: another may be silent."""
        own = config["restapi"]["connect_address"].rpartition(":")[0]
        members = sorted(config["etcd3"]["hosts"], key=lambda member: member.rpartition(":")[0] != own)
        return cls([f"https://{member}" for member in members], f"{config['namespace']}{config['scope']}/")

    def read(self, *names: str) -> dict[str, Entry]:
        """These keys at one revision, linearizably. A name that ends in a slash stands for all keys below it."""
        ranges = [
            {"key": self._key(name)} | ({"range_end": self._key(f"{name[:-1]}0")} if name.endswith("/") else {})
            for name in names
        ]
        answer = self._transact({"success": [{"request_range": each} for each in ranges]})
        return {
            b64decode(found["key"]).decode().removeprefix(self._prefix): Entry(
                b64decode(found.get("value", "")).decode(), int(found["mod_revision"])
            )
            for each in answer["responses"]
            for found in each["response_range"].get("kvs", ())
        }

    def write(self, changes: Mapping[str, str | None], unchanged: Iterable[str], since: Mapping[str, Entry]) -> bool:
        """Set keys in this order, or delete them with None, if the keys `unchanged` are as they were read."""
        revisions = {name: since[name].revision if name in since else 0 for name in unchanged}
        compare = [
            {"key": self._key(name), "target": "MOD", "result": "EQUAL", "mod_revision": revision}
            for name, revision in revisions.items()
        ]
        success = [
            {"request_delete_range": {"key": self._key(name)}}
            if value is None
            else {"request_put": {"key": self._key(name), "value": encoded(value)}}
            for name, value in changes.items()
        ]
        return bool(self._transact({"compare": compare, "success": success}).get("succeeded"))

    def _key(self, name: str) -> str:
        return encoded(self._prefix + name)

    def _transact(self, document: Document) -> Document:
        problem = requests.RequestException("etcd has no members")
        for url in self.members:
            try:
                answer = self._session.post(f"{url}/v3/kv/txn", json=document, timeout=_SECONDS)
                answer.raise_for_status()
                return dict(answer.json())
            except requests.RequestException as error:
                problem = error
        raise problem
