"""`Docker`: the connection to a Docker daemon, and its images and networks, which belong to no Compose project."""

import threading
import weakref
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import PurePosixPath

import docker
from docker.errors import APIError, NotFound

from haop.clients.docker import temporary
from haop.clients.docker.engine import connect, translate_errors
from haop.clients.docker.files import packed
from haop.errors import Refused


class Docker:
    """A Docker daemon, by default that of the `docker` command. The first request connects.

    The subclass `Containers` adds the services of one Compose project.
    """

    def __init__(
        self,
        *,
        connect: Callable[[], docker.APIClient] = connect,
        address: Callable[[], str | None] = lambda: None,
    ) -> None:
        self._connect = connect
        self._address = address
        self._client: docker.APIClient | None = None
        self._lock = threading.Lock()
        self._succeeded: set[tuple[str | None, tuple[str, ...]]] = set()  # see failure_output
        self._digests: dict[str, str] = {}  # by image ID, which identifies the content

    @property
    def client(self) -> docker.APIClient:
        """The Docker client. Refuses if Docker does not answer."""
        with self._lock:  # nodes are observed at the same time
            if self._client is None:
                self._client = self._connect()
                weakref.finalize(self, self._client.close)
            return self._client

    @property
    def address(self) -> str | None:
        """The address of the engine, for the `docker` command; None: the default one."""
        return self._address()

    def failure_output(self, image: str, argv: list[str], path: PurePosixPath, text: str) -> str | None:
        """Run a program of an image, as its user postgres and with one file, in a temporary container.

        Returns:
            The output if the program failed; None if it succeeded or the image is not on this machine.
        """
        trial = (self.image_id(image), (*argv, str(path), text))
        if trial in self._succeeded:  # a restore checks its settings before it begins, and again at the start
            return None
        code, output = self.run_once(image, argv, (path, text)) or (0, "")
        if not code:
            self._succeeded.add(trial)
        return " / ".join(output.splitlines()[-3:]) if code else None

    def run_once(
        self, image: str, argv: list[str], file: tuple[PurePosixPath, str] | None = None
    ) -> tuple[int, str] | None:
        """Run a program of an image as its user postgres in a temporary container, with a file if one is given.

        Returns:
            Its exit code and output; None if the image is not on this machine.
        """
        helper = temporary.container(self.client, image, argv, {}, user="postgres", network_disabled=True)
        with translate_errors(f"run {argv[0]} of {image}"), ExitStack() as cleanup:
            try:
                container = cleanup.enter_context(helper)
            except NotFound:
                return None
            try:
                if file:
                    self.client.put_archive(container, str(file[0].parent), packed(dict([file])))
                return temporary.run(self.client, container)
            except APIError as error:
                if "unable to find user postgres" not in str(error):
                    raise
                message = f"the image {image} has no PostgreSQL: it lacks the user postgres"
                raise Refused(message, hint="name an image that works like the official image postgres") from error

    def has_image(self, image: str) -> bool:
        """Return whether an image is on this machine."""
        return self.image_id(image) is not None

    def image_id(self, image: str) -> str | None:
        """Return the ID of an image; None if it is not on this machine."""
        with translate_errors(f"inspect the image {image}"):
            try:
                return str(self.client.inspect_image(image)["Id"])  # type: ignore[no-untyped-call]
            except NotFound:
                return None

    def tag(self, image: str, name: str) -> None:
        """Give an image this name, which another image may have had."""
        with translate_errors(f"tag the image {name}"):
            self.client.tag(image, *docker.utils.parse_repository_tag(name), force=True)

    def untag(self, repository: str) -> None:
        """Remove all names of this repository from their images, except the last name of an image that is in use."""
        with translate_errors(f"remove the name {repository}"):
            for name in (name for image in self.client.images(repository) for name in image["RepoTags"] or ()):
                if name.startswith(f"{repository}:"):
                    with suppress(APIError):
                        self.client.remove_image(name)

    def image_environment(self, image: str) -> Sequence[str]:
        """Return the variables that an image sets, as NAME=value; none if it is not on this machine."""
        with translate_errors(f"inspect the image {image}"):
            try:
                return self.client.inspect_image(image)["Config"].get("Env") or ()  # type: ignore[no-untyped-call]
            except NotFound:
                return ()

    def digest(self, image: str) -> str:
        """Return the registry's digest of the image with this ID; the ID if it came from no registry, or is gone."""
        if image not in self._digests:
            with translate_errors(f"inspect the image {image}"):
                try:
                    digests = self.client.inspect_image(image)["RepoDigests"]  # type: ignore[no-untyped-call]
                except NotFound:
                    return image
            self._digests[image] = str(digests[0]).partition("@")[2] if digests else image
        return self._digests[image]

    def have_networks(self, *names: str) -> bool:
        """Return whether all of these networks exist."""
        with translate_errors("list networks"):
            return set(names) <= {network["Name"] for network in self.client.networks(names=list(names))}

    def network_id(self, name: str) -> str | None:
        with translate_errors("list networks"):
            return next((each["Id"] for each in self.client.networks(names=[name]) if each["Name"] == name), None)

    def subnets(self, name: str) -> list[str]:
        """Return the subnets of a network, in CIDR notation."""
        with translate_errors(f"inspect the network {name}"):
            return [each["Subnet"] for each in self.client.inspect_network(name)["IPAM"]["Config"]]
