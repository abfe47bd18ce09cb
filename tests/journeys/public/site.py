"""A public stack on a host: its installation, and what Docker and sha256sum show of it."""

import json
import re
import shlex
import sys
import time
from collections.abc import Iterator
from typing import Any

from haop.system.waiting import wait_until
from tests.core.hosts import lab
from tests.journeys.losses.machine import Machine
from tests.journeys.public.stacks import BASE, PRINTENV, REDIS, STAND_INS, Keys, Stack
from tests.journeys.twins.hosts import POSTGRES

# A file that a restore has lost is written again with other bytes, so the checksums show the loss.
_JOB = """#!/bin/sh -e
for target; do
    file=$target/upload-$(cat /release)
    if [ -d "$target" ] && [ ! -e "$file" ]; then head -c 5000 /dev/urandom >"$file"; fi
done
echo ready
"""
_SERVE = """#!/bin/sh -e
trap exit TERM
job "$@"
sleep 1000000 &
wait
"""
_COMPOSE = "com.docker.compose"
_HASH, _SERVICE = f"{_COMPOSE}.config-hash", f"{_COMPOSE}.service"
_ANONYMOUS = re.compile("[0-9a-f]{64}")
_NETWORK_KEYS = ("Driver", "IPAM", "EnableIPv6", "Internal", "Attachable", "Options", "Labels")
_REDIS_CLIENT = """sh -c '[ -z "$REDIS_PASSWORD_FILE" ] || export REDISCLI_AUTH=$(cat $REDIS_PASSWORD_FILE)
    redis-cli -e "$@"' -"""
_PSQL = "psql -XAtq -U owner -d postgres -v ON_ERROR_STOP=1"


class Site(Machine):
    def __init__(self, host: lab.Host, stack: Stack) -> None:
        """Boot the host."""
        begun = time.monotonic()

        def say(line: str) -> None:
            print(f"{stack.name} on {host.name}: {time.monotonic() - begun:4.0f} s  {line}", file=sys.stderr)

        super().__init__(host, sys.executable, say)
        self.folder = self.haops_folder = f"/srv/{stack.name}/{stack.subfolder}".rstrip("/")
        self._stack, self._compose = stack, f"docker compose {stack.compose_options}"
        host.start()

    def install(self) -> None:
        """Write the stack's files, make its images, and start it."""
        stack = self._stack
        self.exports = "".join(f"export {name}={shlex.quote(value)};" for name, value in stack.exported.items())
        for path, content in {stack.compose_file: stack.document, **stack.files}.items():
            self.put(path, content if isinstance(content, str) else json.dumps(content, indent=1))
        services = json.loads(self.run(f"{self._compose} --profile '*' config --format json"))["services"].values()
        self._make_images([*services])
        for keys in services:
            for mount in (mount for mount in keys.get("volumes", ()) if mount["type"] == "bind"):
                source = mount["source"]
                fill = f"date +%N >{source}/of-the-owner" if mount.get("read_only") else ":"
                self.run(f"[ -e {source} ] || {{ mkdir -p {source}; chown {keys.get('user', 0)} {source}; {fill}; }}")
        self.run(stack.preparation)
        self.up()

    def _make_images(self, services: list[Keys]) -> None:
        """The programs are BusyBox from the database's image, and this machine's Redis with its libraries."""
        mounts = (mount for keys in services if keys.get("user") for mount in keys.get("volumes", ()))
        # A new volume gets the mode of its mount point, and another user than root has to write there.
        writable = " ".join(f"base{mount['target']}" for mount in mounts if mount["type"] == "volume")
        pulled = {keys["image"] for keys in services if keys.get("image", "").startswith(STAND_INS)}
        pulled -= {REDIS, *(keys.get("image") for keys in services if "build" in keys)}
        self.run(f"""
            mkdir -p /srv/images/base; cd /srv/images; mkdir -p -m 1777 base/tmp {writable}
            docker run --rm --network none {POSTGRES["musl"]} tar -c bin opt/gnu etc/passwd etc/group | tar -xC base
            printf %s {shlex.quote(_JOB)} >base/bin/job
            printf %s {shlex.quote(_SERVE)} | tee base/bin/serve >base/bin/clickhouse-server
            printf %s {shlex.quote(PRINTENV)} >base/bin/printenv
            chmod +x base/bin/{{job,printenv,serve,clickhouse-server}}
            tar -cC base . | docker import --change 'ENV PATH=/usr/bin:/bin' - {BASE}
            export DOCKER_BUILDKIT=0
            for image in {" ".join(pulled)}; do
                mkdir app; echo $RANDOM$RANDOM >app/release
                printf 'FROM {BASE}\\nCOPY release /\\n' >app/Dockerfile
                docker build --quiet --tag $image app; rm -r app
            done""")
        if any(keys.get("image") == REDIS for keys in services):
            self.run(f"""
                cd /srv/images; programs=$(command -v redis-server redis-cli)
                cp --dereference --parents $programs $(ldd $programs | grep -o '/[^ ]* ' | sort -u) base
                tar -cC base . | docker import --change 'ENV PATH=/usr/local/bin:/usr/bin:/bin' \\
                    --change 'VOLUME /data' --change 'WORKDIR /data' --change 'CMD ["redis-server"]' - {REDIS}""")
        self.run("rm -r /srv/images")

    def up(self) -> None:
        self.run(f"{self._compose} up --detach {self._stack.up_options}")
        self.await_services()

    def await_services(self) -> None:
        """Wait until each stand-in has written its files, each job has ended, and each server answers."""
        for details in self._containers():
            if details["Config"]["Cmd"][0] in {"serve", "job", "clickhouse-server"} and details["State"]["Running"]:
                self.eventually(f"docker logs {details['Id']} | grep ready")
        for container in self._servers("postgres"):
            # The temporary server of the entry script answers too, but is not the first process.
            self.eventually(f"docker exec {container} sh -c 'grep -x postgres /proc/1/comm && {_PSQL} -c SELECT'")
        for container in self._servers("redis"):
            self.eventually(f"docker exec {container} {_REDIS_CLIENT} dbsize")
        wait_until(
            lambda: not any(map(_is_starting, self._containers())), deadline=180, pause=1, waiting_for="the services"
        )

    def fill_databases(self) -> None:
        for container in self._servers("postgres"):
            self.run(f"docker exec {container} {_PSQL} -c 'CREATE TABLE notes (id uuid)'")
            self.add_rows(container)
        for container in self._servers("redis"):
            self.run(f"docker exec {container} {_REDIS_CLIENT} set job $RANDOM$RANDOM")

    def add_rows(self, container: str = "") -> None:
        """Without a container, the protected database gets them."""
        target = container or self._container_of("db")
        self.run(f"docker exec {target} {_PSQL} -c 'INSERT INTO notes SELECT gen_random_uuid() FROM pg_class'")

    def image_ids(self) -> set[str]:
        return {details["Image"] for details in self._containers()}

    def shown(self) -> dict[str, Any]:
        """Return each field of the containers, networks and volumes, each checksum, and each database's content."""
        containers = self._containers()
        networks = self._inspect("network", {name for each in containers for name in _endpoints(each)})
        mounts = [mount for details in containers for mount in details["Mounts"]]
        volumes = self._inspect("volume", {mount["Name"] for mount in mounts if mount["Type"] == "volume"})
        rows = "SELECT count(*), md5(string_agg(id::text, chr(10) ORDER BY id)) FROM notes"
        found = {
            "container": {
                details["Name"][1:]: _container(
                    details, is_made_by_compose=details["Config"]["Labels"][_SERVICE] in self._stack.with_copied_secrets
                )
                for details in containers
            },
            "network": {each["Name"]: _resource(each, _NETWORK_KEYS) for each in networks},
            "volume": {each["Name"]: _resource(each, ("Driver", "Options", "Labels")) for each in volumes},
            "file": self._files(containers),
            "rows": {name: self.run(f"docker exec {name} {_PSQL} -c '{rows}'") for name in self._servers("postgres")},
            "job": {name: self.run(f"docker exec {name} {_REDIS_CLIENT} get job") for name in self._servers("redis")},
            "secrets": {name: self._secrets(name) for name in self._stack.services},
        }
        # Docker assigns the IDs, and each host has its engine's folder in another place.
        text = json.dumps(found).replace(str(self.host.folder), "")
        for each in (*containers, *networks):
            text = re.sub(rf"{each['Id']}|{each['Id'][:12]}", f"ID of {each['Name']}", text)
        return dict(_flattened(json.loads(text)))

    def _secrets(self, service: str) -> list[str]:
        """Compose copies a secret from a variable into the container, where no mount shows it."""
        if "secrets" not in self._stack.services[service]:
            return []
        return self.run(f"docker exec {self._container_of(service)} sh -c 'sha256sum /run/secrets/*'").splitlines()

    def _files(self, containers: list[Keys]) -> dict[str, str]:
        """Return the owner, mode and checksum of all in the mounts and the Compose folder.

        The databases' own files are compared by a query. haop's folder is not the application's.
        """
        sources = {mount["Source"] for details in containers for mount in details["Mounts"]} - {""}
        of_redis = (details["Mounts"] for details in containers if details["Config"]["Image"] == REDIS)
        skipped = [mount["Source"] for mounts in of_redis for mount in mounts if mount["Destination"] == "/data"]
        paths = "".join(f"-path {path} -o " for path in skipped)
        search = f"""find {self.folder} {" ".join(sources)} \\( {paths} -type s -o -name '.s.PGSQL.*' -o -type d \\
            -exec sh -c '[ -e "$0/PG_VERSION" ] || [ -e "$0/haop.toml" ]' {{}} \\; \\) -prune -o"""
        files = dict(line.split("\t") for line in self.run(f"{search} -printf '%p\\t%y %U:%G %m %l\\n'").splitlines())
        sums = self.run(f"{search} -type f -exec sha256sum {{}} +").splitlines()
        checksums = {path: checksum for checksum, path in map(str.split, sums)}
        return {path: f"{attributes.strip()} {checksums.get(path, '')}" for path, attributes in files.items()}

    def _servers(self, program: str) -> list[str]:
        def runs_it(config: Keys) -> bool:
            return config["Image"] == REDIS if program == "redis" else config["Cmd"] == [program]

        return [details["Name"][1:] for details in self._containers() if runs_it(details["Config"])]

    def _container_of(self, service: str) -> str:
        """Compose would refuse to answer in a shell that lacks a required variable."""
        return next(each["Id"] for each in self._containers() if each["Config"]["Labels"][_SERVICE] == service)

    def _containers(self) -> list[Keys]:
        """Ask Docker and not Compose, which would hide a container that its files do not explain."""
        label = f"label={_COMPOSE}.project.working_dir={self.folder}"
        return self._inspect("container", {*self.run(f"docker ps --all --quiet --filter {label}").split()})

    def _inspect(self, kind: str, names: set[str]) -> list[Keys]:
        return json.loads(self.run(f"docker {kind} inspect {' '.join(sorted(names))}")) if names else []


def _is_starting(details: Keys) -> bool:
    state = details["State"]
    is_job = details["Config"]["Cmd"][0] == "job"
    return state["Running"] and (is_job or state.get("Health", {}).get("Status") == "starting")


def _endpoints(details: Keys) -> Keys:
    return details["NetworkSettings"]["Networks"]


def _container(details: Keys, *, is_made_by_compose: bool) -> Keys:
    def aliases(endpoint: Keys) -> list[str]:
        """Before version 26, Docker adds the short ID at a start."""
        return sorted({*(endpoint["Aliases"] or ())} - {details["Id"][:12]})

    host, state = {**details["HostConfig"]}, details["State"]
    # A restored container names its anonymous volumes there. `Mounts` below shows that they are the same.
    named = (mount for mount in host.get("Mounts") or () if not _ANONYMOUS.fullmatch(mount["Source"]))
    host["Mounts"] = sorted(named, key=lambda mount: mount["Target"])  # Compose lists them in any order.
    host["Binds"] = sorted(host["Binds"] or ())
    config = {**details["Config"], "Env": {each.partition("=")[0]: each for each in details["Config"]["Env"]}}
    if needed := config["Labels"].get(f"{_COMPOSE}.depends_on"):  # Compose writes these in a random order.
        config["Labels"] = {**config["Labels"], f"{_COMPOSE}.depends_on": sorted(needed.split(","))}
    if host["NetworkMode"].startswith("container:"):
        # Compose's hash includes the other container's ID, so the next `docker compose up` replaces this one.
        own = (_HASH, f"{_COMPOSE}.replace")
        config["Labels"] = {name: value for name, value in config["Labels"].items() if name not in own}
    if is_made_by_compose:  # A restore creates it alone, so Compose leaves the other services out of its labels.
        own = (f"{_COMPOSE}.depends_on", f"{_COMPOSE}.replace")
        config["Labels"] = {name: value for name, value in config["Labels"].items() if name not in own}
    return {
        **{key: details[key] for key in ("Image", "Path", "Args")},
        "Config": config,
        "HostConfig": host,
        "Mounts": {each["Destination"]: [each["Type"], each["Source"], each["RW"]] for each in details["Mounts"]},
        "Networks": {
            name: {"IPAMConfig": own["IPAMConfig"], "Links": own["Links"], "Aliases": aliases(own)}
            for name, own in _endpoints(details).items()
        },
        # A job that has ended returns as a container that has not started yet.
        "State": [state["Running"], state["ExitCode"], state.get("Health", {}).get("Status")],
    }


def _resource(details: Keys, keys: tuple[str, ...]) -> Keys:
    """A restore leaves out the hash, with which Compose might replace the network or the volume."""
    labels = {name: value for name, value in (details["Labels"] or {}).items() if name != _HASH}
    return {key: details[key] for key in keys} | {"Labels": labels}


def _flattened(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    if isinstance(value, dict) and value:
        for key, inner in value.items():
            yield from _flattened(inner, f"{path} {key}".strip())
    else:
        yield path, value
