"""The containers of a Compose project that is not haop's, through Docker's API: the guard has none of its files."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Any

import docker
from docker.errors import APIError, NotFound

from haop.clients.docker import listing
from haop.clients.docker.engine import connect, translate_errors
from haop.errors import DeadlineExceeded
from haop.system.waiting import wait_until

_LABEL = "com.docker.compose"
_GRACE_SECONDS = 10  # Docker's default
_HEALTH_CHECK_SECONDS = 30  # Docker's default
_RUNNING = ("running", "paused", "restarting")


@dataclass(frozen=True, slots=True, kw_only=True)
class Container:
    id: str
    service: str
    needs: frozenset[str] = frozenset()  # the services on which it depends
    is_one_off: bool = False  # of `docker compose run`
    is_removed_at_stop: bool = False  # of `docker run --rm`
    grace_seconds: int = _GRACE_SECONDS
    restart: str = "no"  # as in a Compose file
    state: str = "running"
    health: str = ""
    exit_code: int = 0
    started_at: float = 0
    restarts: int = 0  # by its policy, since it was started

    @property
    def runs(self) -> bool:
        return self.state in _RUNNING


class OtherProject:
    def __init__(self, client: docker.APIClient, name: str) -> None:
        self._client, self._name = client, name

    def containers(self) -> list[Container]:
        listed = listing.of_stack(self._client, self._name)
        return [_container(details, entry["Labels"]) for entry, details in listing.inspected(self._client, listed)]

    def stop(self, container: Container) -> None:
        with translate_errors(f"stop {container.service}"), suppress(NotFound):
            self._client.stop(container.id, timeout=container.grace_seconds)

    def start(self, container: Container) -> None:
        with translate_errors(f"start {container.service}"):
            self._client.start(container.id)

    def passes_health_check(self, container: Container) -> bool:
        """Run a container's health check now, with its time limit, and return whether it has passed."""
        with translate_errors(f"run the health check of {container.service}"):
            try:
                check = self._client.inspect_container(container.id)["Config"]["Healthcheck"]
                kind, *words = check["Test"]
                started = self._client.exec_create(container.id, words if kind == "CMD" else ["sh", "-c", *words])["Id"]
                self._client.exec_start(started, detach=True)
                seconds = check.get("Timeout", 0) / 1e9 or _HEALTH_CHECK_SECONDS
                wait_until(
                    lambda: self._client.exec_inspect(started)["ExitCode"] is not None,
                    deadline=seconds,
                    waiting_for="the health check",
                )
                return bool(self._client.exec_inspect(started)["ExitCode"] == 0)
            except APIError, DeadlineExceeded:  # the container has ended meanwhile, or the check hangs
                return False

    def set_restart(self, container: Container, policy: str) -> None:
        name, _, retries = policy.partition(":")
        wanted: Any = {"Name": name, "MaximumRetryCount": int(retries or 0)}
        with translate_errors(f"set the restart policy of {container.service}"), suppress(NotFound):
            self._client.update_container(container.id, restart_policy=wanted)


@contextmanager
def opened(name: str) -> Iterator[OtherProject]:
    with closing(connect()) as client:
        yield OtherProject(client, name)


def runs(listed: Mapping[str, Any]) -> bool:
    """Return whether a container of Docker's list runs, or is about to."""
    return listed["State"] in _RUNNING


def image_name(client: docker.APIClient, listed: Mapping[str, Any]) -> str:
    """Return the name by which a container has asked for its image.

    Docker's list has an ID once that name has moved.
    """
    if not listed["Image"].startswith("sha256:"):
        return str(listed["Image"])
    with translate_errors("inspect a container"):
        return str(client.inspect_container(listed["Id"])["Config"]["Image"])


def stop_order(containers: Sequence[Container]) -> list[list[Container]]:
    """Return the containers in groups that may stop together; each comes before those on which it depends."""
    groups, left = [], [*containers]
    while left:
        needed = {name for each in left for name in each.needs}
        # Containers of different versions of the files may depend on each other.
        groups.append([each for each in left if each.service not in needed] or left)
        left = [each for each in left if each not in groups[-1]]
    return groups


def _container(details: Mapping[str, Any], labels: Mapping[str, str]) -> Container:
    state, policy = details["State"], details["HostConfig"]["RestartPolicy"]
    restart, grace = policy["Name"] or "no", details["Config"].get("StopTimeout")
    if retries := policy.get("MaximumRetryCount"):
        restart += f":{retries}"
    return Container(
        id=details["Id"],
        service=labels[f"{_LABEL}.service"],
        needs=frozenset(each.partition(":")[0] for each in labels.get(f"{_LABEL}.depends_on", "").split(",") if each),
        is_one_off=labels[f"{_LABEL}.oneoff"] == "True",
        is_removed_at_stop=details["HostConfig"]["AutoRemove"],
        grace_seconds=_GRACE_SECONDS if grace is None else grace,
        restart=restart,
        state=state["Status"],
        health=(state.get("Health") or {}).get("Status", ""),
        exit_code=state["ExitCode"],
        started_at=datetime.fromisoformat(state["StartedAt"]).timestamp(),
        restarts=details["RestartCount"],
    )
