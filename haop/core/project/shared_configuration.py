"""The applied `haop.toml` of a cluster over several hosts. etcd has it, because each operator has another folder.

Every node can write to etcd, and the file decides what runs on all hosts. So it is signed with the key of the cluster's
certificate authority, which no node can read. etcd gets no password: only a signature says which `.env` belongs to it.
"""

import hmac
import json
import queue
import threading
from contextlib import suppress
from dataclasses import dataclass

from haop.clients.etcd import client
from haop.core.project.base import Project
from haop.core.project.names import ENV
from haop.errors import ConnectionFailed
from haop.model.config import reading
from haop.model.service import Endpoint


@dataclass(frozen=True, slots=True)
class SharedConfiguration:
    """The text of the applied `haop.toml` in etcd, and the signature of the `.env` that was applied with it."""

    config: str
    env_signature: str

    def env_in(self, project: Project) -> str | None:
        """Return the text of the project's or its folder's `.env`, whichever fits the signature in etcd; else None."""
        texts = [project.text(ENV)]
        with suppress(OSError, ValueError):
            texts.append(reading.read_as_saved(project.root / ENV))
        return next(
            (text for text in texts if _signature(project, reading.normalise_text(text)) == self.env_signature), None
        )


def write(project: Project) -> None:
    """Store the project's signed `haop.toml` in etcd. Raises `ConnectionFailed` unless etcd has a quorum."""
    value = ""  # without the key, at least no outdated one stays
    if _can_sign(project):
        env_signature = _signature(project, reading.normalise_text(project.text(ENV)))
        content = json.dumps({"config": project.config, "env_signature": env_signature})
        value = f"{_signature(project, content)} {content}"
    if not (answer := _first_answer(project)):
        raise ConnectionFailed("etcd does not answer")
    member, present = answer
    if present != value:
        client.put([member], project.tls, _etcd_key(project), value)


def read(project: Project) -> SharedConfiguration | None:
    """Return the applied configuration from etcd; None if etcd does not answer or has none with a valid signature."""
    if not (_can_sign(project) and (answer := _first_answer(project))):
        return None
    signature, _, content = answer[1].partition(" ")
    if not hmac.compare_digest(signature.encode(), _signature(project, content).encode()):
        return None
    document = json.loads(content)
    return SharedConfiguration(document["config"], document["env_signature"])


def _first_answer(project: Project) -> tuple[Endpoint, str] | None:
    """Return the first etcd member that answers, with its stored configuration; None if no member answers.

    All members are asked at once: a lost host must not delay every command.
    """
    members, answers = client.members(project.spec), queue.SimpleQueue[tuple[Endpoint, str] | None]()

    def ask(member: Endpoint) -> None:
        answer = None
        try:
            with suppress(ConnectionFailed, OSError, ValueError):  # `haop status` reports the member
                answer = member, client.get([member], project.tls, _etcd_key(project)) or ""
        finally:
            answers.put(answer)

    for member in members:
        threading.Thread(target=ask, args=(member,), name="etcd", daemon=True).start()
    for _ in members:
        if (answer := answers.get()) is not None:
            return answer
    return None


def _can_sign(project: Project) -> bool:
    return all((project.tls / name).exists() for name in ("ca.key", "haop.key"))


def _signature(project: Project, text: str) -> str:
    return hmac.new((project.tls / "ca.key").read_bytes(), text.encode(), "sha256").hexdigest()


def _etcd_key(project: Project) -> str:
    return f"/haop/{project.spec.name}/applied"
