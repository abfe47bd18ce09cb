"""The image of an adopted service. Its psql and pg_dump must fit the nodes."""

import tempfile
from pathlib import Path

from haop.application import compose_project, override_file, without_override
from haop.application.override import Override
from haop.application.records import DECLARED_IMAGE, DeclaredImage
from haop.clients.docker.registry import tag_of
from haop.core.project import Project, applied, locks
from haop.model.config.spec import ClusterSpec, node_image


def image_for_override(spec: ClusterSpec, declared: str | None) -> str | None:
    """Return the image that the override must name; None if the service declares, or builds, the nodes' image.

    Then `docker compose pull`, `build` and `down --rmi` do what they did before the adoption.
    """
    image = node_image(spec)
    if declared is None:
        is_same = image.startswith("haop-adopted-")
    else:
        is_same = declared == image or ("@" not in declared and tag_of(declared) == tag_of(image))
    return None if is_same else image


def declared_image(own_project: Project, override: Override) -> str | None:
    """Return the service's image in the user's own Compose files; None if it is built.

    A command that holds the project's lock caches the answer until those files change.

    Raises:
        HaopError: Compose cannot read the files.
    """
    project = override.project
    paths = (*override_file.compose_files(override), *project.variable_files)
    version = applied.digest({path: Path(path).read_bytes() for path in paths if Path(path).is_file()})
    if (known := DECLARED_IMAGE.read_if_intact(own_project)) and known.files == version:
        return known.image
    with tempfile.TemporaryDirectory() as private:
        image = compose_project.image_of(without_override.service(override, Path(private)))
    if locks.COMMAND.command(own_project):
        DECLARED_IMAGE.write(own_project, DeclaredImage(version, image))
    return image
