"""Runs commands of the store's program without a project. Nothing of a run lasts on this machine, but its image."""

import shlex
import shutil
from contextlib import closing
from dataclasses import dataclass
from typing import Self

from haop.backup import store_program
from haop.backup.config import Offsite
from haop.backup.store.access import StoreAccess
from haop.clients.docker import engine, script_container
from haop.clients.docker.daemon import Docker
from haop.core.project import Project, rendering
from haop.errors import CommandFailed, HaopError, Refused
from haop.system import programs, progress

# The secrets stay in memory where the machine has /dev/shm.
_PREAMBLE = """set -eu
umask 077
folder=$(mktemp -d /dev/shm/haop.XXXXXX 2>/dev/null || mktemp -d)
trap 'rm -rf "$folder"' EXIT
trap 'exit 130' HUP INT TERM
cd "$folder"
mkdir secrets repository
export HOME="$folder" HAOP_SECRETS="$folder/secrets" HAOP_REPOSITORY="$folder/repository" HAOP_KEEP=
"""


@dataclass(frozen=True, slots=True)
class StoreClient:
    """Reaches a store from a temporary container of the service's image, or with this machine's rclone."""

    access: StoreAccess
    in_container: bool | None = None  # where the offsite service will run; None: unknown
    image: str | None = None  # of rclone; None: the default of `[offsite]`
    network: str | None = None  # Docker's network of the offsite service, if there is one already

    @classmethod
    def for_project(cls, access: StoreAccess, project: Project) -> Self:
        """Return a client that reaches the store as the project's offsite service would."""
        spec = project.spec
        present = spec.sidecars.get(Offsite.name)
        return cls(access, spec.deployment.in_containers, image=present.image if present else None, network=spec.name)

    def run(self, *arguments: str, text: str = "") -> str:
        """Run a command of `worker/__main__.py` with an empty repository, and return its output.

        `text` is the command's input.

        Raises:
            Refused: rclone cannot run where it would reach the store.
            HaopError: the command failed.
        """
        image, script = self._image() if self._uses_docker() else None, self._script(arguments, text)
        try:
            if not image:
                return programs.run(("sh", "-s"), stdin=script, timeout=None).stdout
            return script_container.run(image, script, self.network)
        except CommandFailed as error:
            _, is_own, reason = error.reason.partition("FATAL:  haop: ")
            if not is_own:
                raise
            raise HaopError(reason) from error

    def _image(self) -> str | None:
        """Return the image of the store's program; None if it cannot be built, and this machine has an rclone."""
        docker = Docker()
        with closing(docker.client):
            try:
                return store_program.provide_image(
                    docker, self.image or self.access.offsite.rclone_image, progress.show
                )
            except CommandFailed:
                if self.in_container or not shutil.which("rclone"):  # The service would need the image.
                    raise
        return None

    def _uses_docker(self) -> bool:
        address = self.access.endpoint or self.access.url
        if self.in_container and self.access.is_loopback:
            raise Refused(
                f"the offsite service cannot reach {address}: in its container, that address is the container itself",
                hint="name the store by an address that containers reach, best on another machine",
            )
        if self.in_container is False or self.access.is_loopback:
            if not shutil.which("rclone"):
                raise Refused(f"this machine has no rclone, with which to reach {address}", hint="install its package")
            return False
        try:
            engine.connect().close()
        except Refused as error:
            if shutil.which("rclone"):
                return False
            raise Refused(f"haop needs Docker or rclone to reach the store. {error}", hint=error.hint) from error
        return True

    def _script(self, arguments: tuple[str, ...], text: str) -> str:
        """Return the shell's standard input. Its printf is built in, so no process has a secret as an argument."""
        files = {
            "offsite.sh": rendering.offsite_script(),
            f"secrets/{store_program.FILE}": store_program.text(),
            "secrets/key_id": self.access.key_id,
            "secrets/key": self.access.key,
            "secrets/password": self.access.password,
            "secrets/input": text,
        }
        lines = [
            _PREAMBLE,
            *(f"export {name}={shlex.quote(value)}" for name, value in self.access.offsite.store_environment.items()),
            *(f"printf '%s\\n' {shlex.quote(content)} >{name}" for name, content in files.items()),
            f"sh offsite.sh {shlex.join(arguments)} </dev/null\n",
        ]
        return "\n".join(lines)
