"""A client for etcd's JSON gateway, with the certificate of this container."""

from base64 import b64decode
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, Self
from urllib.parse import urlsplit

from haop.agent.transport import RequestFailed, Transport, encoded, tls_context

FILES = Path("/etc/haop")
_SECONDS = 1.0

Document = dict[str, Any]  # JSON


class Entry(NamedTuple):
    """The value of a key, and the revision of its last change."""

    value: str
    revision: int


class Session:
    """Connections that etcd and Patroni accept. Each new one reads the certificates, which `haop up` may renew."""

    def __init__(self) -> None:
        self._transport = Transport(partial(tls_context, FILES, "node"), keep_alive=True)

    def send(
        self, url: str, path: str, document: Document, seconds: float = _SECONDS, method: str = "POST"
    ) -> Document:
        """The answer of the server at `url`. Raises `RequestFailed` if there is none, or it is a refusal."""
        server = urlsplit(url)
        try:
            response = self._transport.request(
                (server.hostname or "", server.port or 443), method, path, document, seconds
            )
        except RequestFailed as error:
            raise RequestFailed(f"{url} does not answer: {error}") from error
        if not response.accepted or not isinstance(response.body, dict):
            raise RequestFailed(f"{url}{path}: status {response.status}: {response.body}")
        return response.body


class Keys:
    """The keys under one prefix. Each method raises `RequestFailed` if no member answers."""

    def __init__(self, members: Sequence[str], prefix: str) -> None:
        """`members` are URLs, in the order in which they are tried."""
        self.members = members
        self._prefix = prefix
        self._session = Session()

    @classmethod
    def of_patroni(cls, config: Document) -> Self:
        """The keys of the cluster in this patroni.yml. The node's own host is tried first: another may be silent."""
        own = config["restapi"]["connect_address"].rpartition(":")[0]
        members = sorted(config["etcd3"]["hosts"], key=lambda member: member.rpartition(":")[0] != own)
        return cls([f"https://{member}" for member in members], f"{config['namespace']}{config['scope']}/")

    def read(self, *names: str, revision: int = 0) -> dict[str, Entry]:
        """Read the named keys at one revision, linearizably; 0 is the present revision.

        A name that ends in a slash stands for all keys below it.
        """
        ranges = [
            {"key": self._key(name)} | ({"range_end": self._key(f"{name[:-1]}0")} if name.endswith("/") else {})
            for name in names
        ]
        earlier = {"revision": revision} if revision else {}
        answer = self._transact({"success": [{"request_range": each | earlier} for each in ranges]})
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
        problem = RequestFailed("etcd has no members")
        for url in self.members:
            try:
                return self._session.send(url, "/v3/kv/txn", document)
            except RequestFailed as error:
                problem = error
        raise problem
