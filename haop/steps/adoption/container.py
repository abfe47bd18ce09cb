"""The existing container that `haop adopt` takes over, or `haop protect` backs up."""

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from ipaddress import IPv4Network
from pathlib import Path, PurePosixPath
from typing import Any

import docker
from docker.errors import APIError, NotFound

from haop.application.adoption_record import AdoptedVolume, AdoptionRecord, Mount
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.backup import disk
from haop.clients.docker import listing, registry, selinux, swarm, temporary
from haop.clients.docker.containers import ADOPTED_SERVICE_OF, IDENTITY
from haop.clients.docker.engine import (
    connect,
    podman_version,
    require_capable,
    run_inside,
    stop_container,
    translate_errors,
)
from haop.clients.docker.files import packed
from haop.clients.docker.volumes import exists, readers, servers, users, writers
from haop.clients.postgres.connection import Login, query
from haop.core.runtimes import work
from haop.errors import HaopError, Refused
from haop.model.hint import Hint
from haop.model.settings import libpq_options, superuser_settings
from haop.steps.adoption import container_settings
from haop.steps.adoption.facts import MOVED_NOTE, OldContainer, OldServer
from haop.steps.adoption.service_keys import READ_VARIABLES
from haop.system.files import shipped
from haop.system.progress import Work
from haop.system.tolerance import tolerated
from haop.system.waiting import NO_LIMIT_SECONDS, wait_for_call, wait_until

_SERVICE, _STACK = "com.docker.compose.service", "com.docker.compose.project"
_FOLDER, _FILES, _ENV_FILES = (f"{_STACK}.{name}" for name in ("working_dir", "config_files", "environment_file"))
_ONEOFF = "com.docker.compose.oneoff"
_STOP_SECONDS, _ANSWER_SECONDS = 600, 120.0
_BACKUP = re.compile(r"backup|pg_dump|pgdump|barman|wal-g|pgbackrest", re.IGNORECASE)  # in an image or a command
_SIGINT = {"SIGINT", 2}  # Podman may give the number
_FAST_SHUTDOWN = ("pg_ctl", "stop", "--silent", "--mode=fast")  # it waits for a minute at most
_SHARED_NETWORKS = {"bridge", "host", "none", "podman"}

_RUN_SQL = Path(__file__).with_name("ask.sh").read_text(encoding="utf-8")
_MOVE, _MOVE_BACK = (
    (shipped("templates") / "common/lib.sh").read_text(encoding="utf-8")
    + Path(__file__).with_name(name).read_text(encoding="utf-8")
    for name in ("move.sh", "move_back.sh")
)
# These override settings of the server, the database or the role that could make a session fail.
_OPTIONS = {"PGOPTIONS": libpq_options(superuser_settings(15))}

_HBA_RULES = "WITH pg_hba_file_rules AS ({}) SELECT json_build_object("
_SOCKET_FOLDERS = {"/var/run/postgresql", "/run/postgresql"}
_INIT_SCRIPTS = "/docker-entrypoint-initdb.d"
# Prints those of HAOP_MOUNTS that are folders with files, apart from the server's data and WAL.
_WITH_OTHER_FILES = """
data=$(readlink -f "$HAOP_DATA") wal=$(readlink -f "$HAOP_DATA/pg_wal")
echo "$HAOP_MOUNTS" | while IFS= read -r at; do
    case $data/ in "$at"/*) continue ;; esac
    case $wal/ in "$at"/*) continue ;; esac
    case $at in "$data"/*) continue ;; esac
    if [ -d "$at" ] && [ "$(ls -A "$at" 2>&1)" ]; then echo "$at"; fi
done
"""
# Extensions with which a server connects to others.
_CONNECTS_OUT = """SELECT extname FROM pg_extension
    WHERE extname ~ '^(dblink|http|pg_net|pglogical|citus|aws_.*|pl(python3?|perl|tcl)u|(?!file).*_fdw)$'"""


class OldContainerClient:
    """Docker and SQL operations on a container that haop did not create; they change as little as possible."""

    def __init__(self, client: docker.APIClient) -> None:
        self._client = client

    def find(self, reference: str, folder: Path | None = None) -> OldContainer:
        """Find a container by name, ID, Compose service or volume. A service of the project in `folder` wins.

        Raises:
            Refused: no container matches, or several do.
        """
        with translate_errors("list containers"):
            listed: list[dict[str, Any]] = self._client.containers(all=True)
        named = [
            c
            for c in listed
            if f"/{reference}" in c["Names"] or (len(reference) >= 12 and c["Id"].startswith(reference))
        ]
        of_service = [
            c for c in listed if c["Labels"].get(_SERVICE) == reference and c["Labels"].get(_ONEOFF) != "True"
        ]
        in_folder = [
            c for c in of_service if folder and Path(c["Labels"].get(_FOLDER, "/")).resolve() == folder.resolve()
        ]
        found = listing.existing(self._client, in_folder or named or of_service)
        found = found or writers(self._client, reference, stopped=True)
        if len(found) != 1:
            names = ", ".join(sorted(c["Names"][0].lstrip("/") for c in found))
            if found:
                hint = "for a service, change to the folder of its (first) Compose file; else name one container"
                raise Refused(f"several containers match '{reference}': {names}", hint=hint)
            hint = (
                "list the services: docker compose ps; or the containers: docker ps --all; "
                "a service must be running: docker compose up --detach"
            )
            raise Refused(f"there is no container '{reference}'", hint=hint)
        with translate_errors(f"inspect {reference}"):
            return self._describe(self._client.inspect_container(found[0]["Id"]))

    def _describe(self, found: Mapping[str, Any]) -> OldContainer:
        config, host, labels = found["Config"], found["HostConfig"], found["Config"]["Labels"] or {}
        environment = dict(_variables(config))
        settings = container_settings.of_container(found)
        mounts = settings.mounts
        state, neighbours = found["State"], self._neighbours(found)
        running = state["Running"] and not state["Paused"] and not state["Restarting"]
        environment |= self._variables_from_files(found["Id"], environment) if running else {}
        image = self._inspect_image(found["Image"]) or self._inspect_image(config["Image"])
        of_image = dict(_variables(image["Config"])) if image else {}
        data_volume = AdoptedVolume.of(mounts, environment.get("PGDATA", ""), 15)
        return OldContainer(
            id=found["Id"],
            name=found["Name"].lstrip("/"),
            image=config["Image"],
            image_name=config["Image"],
            service=labels.get(_SERVICE),
            stack=labels.get(_STACK),
            project=_compose_project(labels),
            running=running,
            restart=_restart_policy(host["RestartPolicy"]),
            removed_when_stopped=bool(host["AutoRemove"]),
            managed_by_haop=IDENTITY in labels or ADOPTED_SERVICE_OF in labels,
            swarm_service=swarm.service_of(labels),
            user=config["User"],
            environment=environment,
            password=environment.get("POSTGRES_PASSWORD", ""),
            variables=tuple(dict.fromkeys(value for _, value in self.variables(found))),
            mounts=mounts,
            published=_published_ports(host["PortBindings"] or {}),
            is_public=_is_public(host),
            host_network=host["NetworkMode"] == "host",
            subnets=_subnets(found["NetworkSettings"]["Networks"].values()),
            has_health_check=((config.get("Healthcheck") or {}).get("Test") or ["NONE"]) != ["NONE"],
            data_on_host=str(disk.data_path(found)),
            own_environment={name: value for name, value in environment.items() if of_image.get(name) != value},
            memory=settings.memory,
            cpus=settings.cpus,
            shm_size=settings.shm_size,
            networks=self._networks(found),
            extra_hosts=settings.extra_hosts,
            dns=settings.dns,
            dns_search=settings.dns_search,
            network_users=self._network_users(found),
            socket_users=self._socket_users(found["Id"], mounts),
            neighbours=_names(neighbours),
            backup_containers=_names(c for c in neighbours if _BACKUP.search(f"{c['Image']} {c['Command']}")),
            volume_users=_names(writers(self._client, data_volume.volume, besides=found["Id"])) if data_volume else (),
            volume_readers=_names(readers(self._client, data_volume.volume)) if data_volume else (),
        )

    def _inspect_image(self, reference: str) -> dict[str, Any] | None:
        """Return Docker's details of an image; None if the image is gone.

        With the containerd store, a build or a pull drops an image that is in use.
        """
        with translate_errors(f"inspect the image {reference}"), suppress(NotFound):
            return dict(self._client.inspect_image(reference))  # type: ignore[no-untyped-call]
        return None

    def require_capable(self, *, needs_host_network: bool = False) -> None:
        """Refuse a container engine that cannot run haop's containers."""
        require_capable(self._client, needs_host_network=needs_host_network)

    @property
    def is_podman(self) -> bool:
        return podman_version(self._client) is not None

    def of_service(self, override: Override) -> dict[str, Any] | None:
        """Return the adopted service's newest container as Docker lists it, with or without the override; or None."""
        return listing.of_service(self._client, override.project.name, override.service)

    def application_runs(self, override: Override) -> bool:
        """Return whether any service of the adopted service's project runs."""
        labels = [f"{_STACK}={override.project.name}", f"{_ONEOFF}=False"]
        with translate_errors("list containers"):
            listed = self._client.containers(filters={"label": labels})
        return bool(listing.running(self._client, listed))

    def with_exact_image(self, old: OldContainer) -> OldContainer:
        """Return the container's facts with its image pinned to a digest, if a registry has one.

        A tag may move to an image whose libraries sort text differently. The tag stays in the name, because `haop
        upgrade` needs it. Raises `Refused` if the running image is gone, or no name leads to it.
        """
        name = old.image_name
        with translate_errors(f"inspect the image {name}"):
            identity = self._client.inspect_container(old.id)["Image"]
            if not self._inspect_image(identity):
                hint = "create the container from the present image: docker compose up --detach --force-recreate"
                raise Refused(f"a build or a pull has dropped the image that {old.name} runs", hint=hint)
            if "@" in name:
                return old
            with tolerated(f"the nodes get the image {name} without a digest: its registry gave no answer"):
                if digest := registry.published_digest(self._client, name, identity):
                    return replace(old, image=f"{registry.tag_of(name)}@{digest}")
            with suppress(NotFound):
                if self._client.inspect_image(name)["Id"] == self._client.inspect_image(identity)["Id"]:  # type: ignore[no-untyped-call]
                    return old
        hint = f"give the running image a tag: docker tag {identity[7:19]} NAME; then run the service with that tag"
        raise Refused(f"{name} is now another image than the one that runs, which cannot be pulled", hint=hint)

    def query_server(self, old: OldContainer) -> OldServer:
        """Return the facts about the container's PostgreSQL server and its disk.

        Raises:
            Refused: the server does not answer.
        """
        server = self.query_catalogue(old)
        script = 'df -Pk / | tail -n 1; find "$HAOP_DATA" -maxdepth 1 -type l'
        free, *links = self.shell(old.id, script, "root", {"HAOP_DATA": server.data}).splitlines()
        names = tuple(PurePosixPath(link).name for link in links)
        return replace(server, links=names, free_bytes=int(free.split()[3]) * 1024)

    def query_catalogue(self, old: OldContainer) -> OldServer:
        """Return the facts that SQL gives about the server, without `links` and `free_bytes`.

        Raises:
            Refused: the server does not answer.
        """
        try:
            answer = json.loads(self.sql(old, _facts_query(old), {"PGOPTIONS": "-c search_path=pg_catalog"}))
        except HaopError as error:
            hint = "is that the service of the database? haop runs `psql` inside it: check that it can connect there"
            raise Refused(f"{old.name}: {error.message}", hint=hint) from error
        return OldServer.from_rows(answer)

    def connects_out(self, old: OldContainer, server: OldServer) -> bool:
        """Return whether the server seems to connect to other services."""
        if server.subscriptions or server.settings.get("archive_mode", "off") != "off":
            return True
        names = "\n".join(name for name in server.names if name not in server.closed and "\n" not in name)
        return bool(self.sql(old, _CONNECTS_OUT, {**_OPTIONS, "HAOP_DATABASES": names}).strip())

    def mounts_without_backup(self, old: OldContainer, server: OldServer) -> tuple[str, ...]:
        """Return the mount points of the volumes and folders with files that only the database has, such as a key.

        They are neither in the data directory nor among the application's files.
        """
        application = f"{old.project.folder}/" if old.project else ()
        candidates = [
            mount.at
            for mount in old.mounts
            if mount.at not in {*_SOCKET_FOLDERS, _INIT_SCRIPTS}
            and not (mount.source.startswith("/") and (mount.read_only or mount.source.startswith(application)))
            and not users(self._client, mount.source, besides=old.id)
        ]
        variables = {"HAOP_MOUNTS": "\n".join(candidates), "HAOP_DATA": server.data}
        return tuple(sorted(self.shell(old.id, _WITH_OTHER_FILES, old.server_user, variables).splitlines()))

    def ask(self, old: OldContainer, login: Login, statement: str) -> str:
        """Run a statement as the given role, with only the server's own settings, and return psql's output."""
        variables = {"HAOP_LOGIN": login.user, "HAOP_PASSWORD": login.password, "HAOP_DATABASES": login.database}
        return self.sql(old, statement, {**variables, "PGOPTIONS": "", "HAOP_NEEDS_SUPERUSER": ""})

    def run_shell(self, container: OldContainer, script: str, variables: Mapping[str, str]) -> None:
        """Run a shell script in the container as the user postgres, however long it takes."""
        self.shell(container.id, script, "postgres", variables, NO_LIMIT_SECONDS)

    def await_server(self, reference: str, folder: Path | None = None) -> tuple[OldContainer, OldServer]:
        """Wait until the server of a container that was just started answers; the arguments are those of `find`."""

        def answering() -> tuple[OldContainer, OldServer] | None:
            if not (old := self.find(started.id)).running:
                raise HaopError(f"{name} has ended", hint=hint)
            with suppress(HaopError):  # it is starting; the wait reports one that never answers
                return old, self.query_server(old)
            return None

        started = self.find(reference, folder)
        name = started.name
        hint = f"see why: docker logs {name}; then run the same command again"
        return wait_until(
            answering,
            deadline=_ANSWER_SECONDS,
            pause=0.2,
            waiting_for=f"{name} to answer",
            hint=hint,
            progress=lambda: self._server_activity(name),
        )

    def run_script(self, old: OldContainer, script: tuple[str, Mapping[str, str]]) -> None:
        """Run a script of psql, with its variables, in the running server."""
        self.sql(old, script[0], {**script[1], **_OPTIONS})

    def drop_roles(self, old: OldContainer, own_names: Sequence[str], superuser: str | None) -> None:
        """Drop haop's database, roles and the superuser it created. A role with objects in another database stays."""
        override = [query("steps/adoption/drop_maintenance"), "\\set ON_ERROR_STOP off"]
        for number in range(len(own_names)):
            override += [
                f"\\getenv role HAOP_ROLE_{number}",
                'REASSIGN OWNED BY :"role" TO CURRENT_USER \\; DROP OWNED BY :"role" \\; DROP ROLE :"role";',
            ]
        override += [f'DROP ROLE "{superuser}";'] if superuser else []
        session = {"PGOPTIONS": f"{_OPTIONS['PGOPTIONS']} -c synchronous_commit=local"}  # a standby may be missing
        self.sql(
            old, "\n".join(override), {f"HAOP_ROLE_{number}": name for number, name in enumerate(own_names)} | session
        )

    def remove_volume(self, name: str) -> None:
        """Remove a volume, unless it is missing or in use."""
        with suppress(APIError):
            self._client.remove_volume(name)

    def has_volume(self, name: str) -> bool:
        """Return whether the volume or folder exists."""
        return exists(self._client, name)

    def remove_container(self, name: str) -> None:
        """Remove a temporary container, unless it is missing."""
        temporary.remove(self._client, name)

    def create_volume(self, name: str) -> None:
        """Create a volume, unless it exists."""
        with translate_errors(f"create the volume {name}"):
            self._client.create_volume(name)

    def checkpoint(self, old: OldContainer) -> None:
        """Write a checkpoint while clients still work, so that the shutdown checkpoint is short."""
        wait_for_call(  # the second checkpoint flushes changes made during the first
            lambda: self.sql(old, "CHECKPOINT; CHECKPOINT;", _OPTIONS, seconds=NO_LIMIT_SECONDS),
            deadline=_STOP_SECONDS,
            waiting_for=f"a checkpoint of {old.name}",
            progress=lambda: self._server_activity(old.id),
        )

    def tag(self, old: OldContainer, name: str) -> None:
        """Tag the image that the container runs."""
        repository, _, tag = name.partition(":")
        with translate_errors(f"tag the image of {old.name}"):
            self._client.tag(self._client.inspect_container(old.id)["Image"], repository, tag)

    def stop(self, container: str) -> None:
        """Shut PostgreSQL down cleanly, stop its container if that still exists, and disable the restart policy.

        Nothing else changes.
        """
        with translate_errors("stop the container"), suppress(NotFound):
            self._client.update_container(container, restart_policy={"Name": "no"})  # type: ignore[arg-type]  # the count is optional
        self.shut_down(container)

    def shut_down(self, container: str, user: str = "postgres") -> None:
        """Shut PostgreSQL down cleanly, and stop its container if that still exists.

        Its image may declare a stop signal at which PostgreSQL waits for all clients to leave, or writes no checkpoint.
        """
        with translate_errors("stop the container"), suppress(NotFound):
            if self._client.inspect_container(container)["Config"].get("StopSignal") not in _SIGINT:
                with suppress(APIError):  # it has stopped already
                    run_inside(self._client, container, _FAST_SHUTDOWN, user=user, seconds=_STOP_SECONDS)
            stop_container(
                self._client, container, "the database", _STOP_SECONDS, lambda: self._server_activity(container)
            )

    def start(self, container: str, restart: str | None) -> None:
        """Start the container with its former restart policy, if that is known."""
        with translate_errors("start the container"):
            if restart:
                name, _, count = restart.partition(":")
                policy = {"Name": name, "MaximumRetryCount": int(count or 0)}
                self._client.update_container(container, restart_policy=policy)  # type: ignore[arg-type]  # any name
            self._client.start(container)

    def move(self, container: str, image: str, data_volume: AdoptedVolume, cluster: str) -> None:
        """Rename the data directory within its volume to the path that the cluster's nodes use.

        Raises:
            HaopError: another container can write to the volume, or the server was not shut down cleanly.
        """
        foreign_users = [c for c in writers(self._client, data_volume.volume) if IDENTITY not in c["Labels"]]
        if others := [c["Names"][0].lstrip("/") for c in foreign_users]:
            raise HaopError(
                f"container {', '.join(others)} uses {data_volume.volume}",
                hint=Hint("stop it, then run haop adopt again", "adopt"),
            )
        code, output = self._run_in_volume(_MOVE, image, data_volume, {"CLUSTER": cluster})
        if code:
            hint = Hint(f"docker start {container}, then run haop adopt again", "adopt") if code == 3 else None
            raise HaopError(f"cannot take over {data_volume.volume}: {output}", hint=hint)

    def require_no_server(self, data_volume: AdoptedVolume) -> None:
        """Raise `HaopError` if PostgreSQL runs on the volume: its lock file does not work between containers."""
        if names := _names(servers(self._client, data_volume.volume)):
            raise HaopError(f"container {', '.join(names)} runs PostgreSQL on {data_volume.volume}")

    def move_back(self, image: str, record: AdoptionRecord, slots: Sequence[str], settings: str = "") -> None:
        """Restore the former path and settings of a stopped primary's data directory, and drop these slots.

        A data directory that an upgrade or a dump has made has no former settings, and gets `settings`.

        Raises:
            Refused: the volume has no data directory of a primary that was shut down cleanly.
            HaopError: the move failed; it can be retried.
        """
        data_volume = record.returned
        variables = {
            "SLOTS": " ".join(slots),
            "ADOPTED_BEFORE": record.taken.before,
            "ADOPTED_AFTER": record.taken.after,
        }
        code, output = self._run_in_volume(_MOVE_BACK, image, data_volume, variables, settings)
        if code:
            kind = Refused if code in {3, 4} else HaopError
            raise kind(
                f"cannot give back {data_volume.volume}: {output}",
                hint=Hint("run it again: haop adopt --undo", "adopt"),
            )

    def _run_in_volume(
        self, script: str, image: str, data_volume: AdoptedVolume, more: Mapping[str, str], settings: str = ""
    ) -> tuple[int, str]:
        """Run a script in a temporary container that mounts only this volume; return exit code and last lines."""
        variables = {"BEFORE": data_volume.before, "AFTER": data_volume.after, "NOTE": MOVED_NOTE, **more}
        selinux.share(self._client, image, data_volume.volume)
        helper = temporary.container(
            self._client,
            image,
            ["sh", "-c", script],
            {"binds": [f"{data_volume.volume}:/volume"]},
            keep_volumes=True,  # the user's volume may be an anonymous one
            user="root",
            environment=variables,
        )
        with translate_errors(f"move the data in {data_volume.volume}"), helper as created:
            if settings:  # not in a variable: they may be secret
                self._client.put_archive(created, "/", packed({PurePosixPath("settings.conf"): settings}))
            code, output = temporary.run(self._client, created, _STOP_SECONDS)
        return code, " / ".join(output.splitlines()[-3:])

    def variables(self, found: Mapping[str, Any]) -> list[tuple[str, str]]:
        """Return the environment variables of a container and of the running containers of its Compose project."""
        configs = [found["Config"]]
        if stack := (found["Config"]["Labels"] or {}).get(_STACK):
            with translate_errors(f"inspect the containers of {stack}"):
                listed = self._client.containers(filters={"label": f"{_STACK}={stack}"})
            configs += [details["Config"] for _, details in listing.inspected(self._client, listed)]
        return [pair for config in configs for pair in _variables(config)]

    def _server_activity(self, container: str) -> list[Work]:
        listing = self.shell(container, work.LIST_PROCESSES, "postgres")
        return work.of_processes("the database", work.parse(listing), listing)

    def sql(
        self, old: OldContainer, text: str, variables: Mapping[str, str] | None = None, seconds: int | None = None
    ) -> str:
        """Run a script of psql in the container, as a superuser, and return its output; see `ask.sh`."""
        environment = {"HAOP_SQL": text, "HAOP_LOGIN": old.login, "HAOP_DATA": old.environment.get("PGDATA", "")}
        environment |= {"HAOP_PASSWORD": old.password, "HAOP_DATABASES": "template1", "HAOP_NEEDS_SUPERUSER": "yes"}
        return self.shell(old.id, _RUN_SQL, old.server_user, {**environment, **(variables or {})}, seconds)

    def shell(
        self,
        container: str,
        script: str,
        user: str,
        variables: Mapping[str, str] | None = None,
        seconds: int | None = None,
    ) -> str:
        """Run a shell script in a container, and return its output."""
        with translate_errors("run a program in the container"):
            done = run_inside(
                self._client, container, ["sh", "-c", script], user=user, variables=variables, seconds=seconds
            )
        if done.code:
            _, refusal, reason = done.err.rpartition("ERROR:")  # Its detail and its hint follow.
            lines = f"{refusal}{reason}".splitlines() if refusal else done.err.strip().splitlines()[-2:]
            output = " / ".join(lines) or f"exit code {done.code}"
            outcome = "has refused a statement" if refusal else "does not answer"
            raise HaopError(f"the database {outcome}: {output}", output=output)
        return done.out

    def _variables_from_files(self, container: str, environment: Mapping[str, str]) -> dict[str, str]:
        """Return the values that the image's NAME_FILE variables point to, skipping unreadable files."""
        found = {}
        for name in READ_VARIABLES:
            with suppress(HaopError):  # the login that needs the variable reports its failure
                if environment.get(f"{name}_FILE") and not environment.get(name):
                    found[name] = self.shell(container, f'cat "${name}_FILE"', "root").rstrip("\n")
        return found

    def _networks(self, found: Mapping[str, Any]) -> dict[str, bool]:
        names = [name for name in found["NetworkSettings"]["Networks"] if name not in _SHARED_NETWORKS]
        with translate_errors("inspect its networks"):
            return {name: bool(self._client.inspect_network(name)["Internal"]) for name in names}

    def _network_users(self, found: Mapping[str, Any]) -> tuple[str, ...]:
        own = {f"container:{found['Id']}", f"container:{found['Name'].lstrip('/')}"}
        with translate_errors("list containers"):
            listed = [each for each in self._client.containers() if IDENTITY not in each["Labels"]]
        sharing = (each for each in listed if each.get("HostConfig", {}).get("NetworkMode") in own)
        return _names(listing.running(self._client, sharing))

    def _socket_users(self, own_id: str, mounts: Sequence[Mount]) -> dict[str, tuple[str, ...]]:
        shared = (mount.source for mount in mounts if mount.at in _SOCKET_FOLDERS)
        others = [each for source in shared for each in users(self._client, source, besides=own_id)]
        configs = {_names([each])[0]: details["Config"] for each, details in listing.inspected(self._client, others)}
        return {name: tuple(value for _, value in _variables(config)) for name, config in configs.items()}

    def _neighbours(self, found: Mapping[str, Any]) -> list[listing.Entry]:
        listed: dict[str, listing.Entry] = {}
        for network in found["NetworkSettings"]["Networks"]:
            if network not in _SHARED_NETWORKS:
                with translate_errors(f"inspect the network {network}"):
                    listed |= {c["Id"]: c for c in self._client.containers(filters={"network": network})}
        return listing.running(self._client, (each for key, each in listed.items() if key != found["Id"]))


@contextmanager
def connect_client() -> Iterator[OldContainerClient]:
    """Connect to Docker for the duration of the block."""
    with closing(connect()) as client:
        yield OldContainerClient(client)


def _facts_query(old: OldContainer) -> str:
    """Return `adopt.sql`, with a substitute for each function or view that the server's version lacks."""
    text, version = query("steps/adoption/adopt"), float(old.version or "inf")
    substitutes = (
        (15, "datcollversion IS NOT DISTINCT FROM pg_database_collation_actual_version(oid)", "true"),
        (10, "pg_ls_waldir()", "(SELECT 0 AS size) AS wal"),
        (10, "pg_subscription", "(SELECT ''::text AS subname LIMIT 0) AS subscriptions"),
        (10, "\nSELECT json_build_object(", f"\n{_HBA_RULES.format(query('steps/adoption/hba_rules'))}"),
    )
    for since, missing, substitute in substitutes:
        text = text.replace(missing, substitute) if version < since else text
    return text


def _variables(config: Mapping[str, Any]) -> list[tuple[str, str]]:
    return [entry.partition("=")[::2] for entry in config.get("Env") or ()]


def _names(containers: Iterable[Mapping[str, Any]]) -> tuple[str, ...]:
    return tuple(sorted(each["Names"][0].lstrip("/") for each in containers))


def _compose_project(labels: Mapping[str, str]) -> ComposeProject | None:
    if not all(labels.get(key) for key in (_STACK, _FOLDER, _FILES)):
        return None
    files, env_files = (tuple(filter(None, labels.get(key, "").split(","))) for key in (_FILES, _ENV_FILES))
    return ComposeProject(name=labels[_STACK], folder=labels[_FOLDER], files=files, env_files=env_files)


def _subnets(networks: Iterable[Mapping[str, Any]]) -> tuple[str, ...]:
    addresses = (f"{network['IPAddress']}/{network['IPPrefixLen']}" for network in networks if network.get("IPAddress"))
    return tuple(str(IPv4Network(address, strict=False)) for address in addresses)


def _is_public(host: Mapping[str, Any]) -> bool:
    addresses = (each["HostIp"] for bindings in (host["PortBindings"] or {}).values() for each in bindings or ())
    return any(not address.startswith(("127.", "::1")) for address in addresses)


def _restart_policy(policy: Mapping[str, Any]) -> str:
    name, count = policy.get("Name") or "no", policy.get("MaximumRetryCount") or 0
    return f"{name}:{count}" if count else str(name)


def _published_ports(bindings: Mapping[str, Any]) -> dict[int, tuple[str, int]]:
    """Return the published address and port for each port of the container, except for ports that Docker chose."""
    found = {}
    for inside, outside in bindings.items():
        port, _, protocol = inside.partition("/")
        if protocol == "tcp" and outside and outside[0]["HostPort"]:
            found[int(port)] = (outside[0]["HostIp"], int(outside[0]["HostPort"]))
    return found
