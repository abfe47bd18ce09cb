"""The keys of `haop.toml` that choose the programs. An upgrade changes their values, and no other byte."""

import os
import re
from functools import partial
from pathlib import Path

from haop.core.cluster import Cluster
from haop.core.operations import desired_configuration
from haop.core.project import CONFIG, Edit, Project, loading, toml_text
from haop.errors import BadConfiguration, Refused
from haop.model.config.spec import ClusterSpec
from haop.model.versions import POSTGRES_VERSIONS, SUPPORTED
from haop.upgrade import records
from haop.upgrade.records import Programs

_OFFICIAL = re.compile(r"(?P<name>(.*/)?postgres:)\d+(\.\d+)?(?P<variant>-[a-z]+[\d.]*)?(@.+)?")


def current(spec: ClusterSpec) -> Programs:
    return Programs(spec.postgres, spec.compose.image, spec.local.bindir)


def former_images(project: Project) -> dict[int, str]:
    """Return the image that `haop copy` needs for the backups of each major version, or IMAGE if that is unknown.

    A cluster that names no image needs none.
    """
    spec = project.spec
    if not (spec.deployment.in_containers and spec.deployment.manages_nodes):
        return {}
    images = {version: "IMAGE" for version in POSTGRES_VERSIONS if spec.compose.image and version != spec.postgres}
    if upgrade := records.MAJOR_UPGRADE.read_if_intact(project):
        former = upgrade.after if upgrade.has_returned else upgrade.before
        if former.image or spec.compose.image:
            images[former.postgres] = former.image or f"postgres:{former.postgres}"
    return images


def needs_folder(opened: Project, *, is_ending: bool) -> bool:
    """Return whether `haop upgrade` applies the desired configuration. `is_ending` means --back or --finish."""
    begun = records.read(opened)
    if begun and begun.is_switching:  # the other version may need a correction, and `haop up` is refused
        return True
    if is_ending or desired_configuration.problem(opened):
        return False
    # `haop up` would change to these programs without comparing their collations.
    return desired_configuration.differs(opened) and current(
        desired_configuration.read(opened).project.spec
    ) != current(opened.spec)


def target_programs(spec: ClusterSpec, version: int, image: str | None, bindir: str | None) -> Programs:
    """Return the programs of the new version: those that the operator names, or the same kind as before.

    Raises:
        Refused: the version is not newer or not supported, or haop cannot tell its image.
    """
    if version < spec.postgres:
        hint = "to undo an upgrade: haop upgrade --back; otherwise copy the data with pg_dump"
        raise Refused(f"the cluster has PostgreSQL {spec.postgres}, which is newer than {version}", hint=hint)
    if version not in POSTGRES_VERSIONS:
        raise Refused(f"this haop does not know PostgreSQL {version}", hint=f"it runs {SUPPORTED}")
    if version == spec.postgres and not (image or bindir):
        return current(spec)
    if not spec.deployment.in_containers:
        if image:
            raise Refused("--image: these nodes are processes", hint="name the folder of the new programs: --bindir")
        return Programs(version, None, _programs_folder(bindir, version) if bindir else None)
    if bindir:
        raise Refused("--bindir: these nodes are containers", hint="name the new image: --image")
    if image or not spec.compose.image:
        return Programs(version, image, spec.local.bindir)
    if official := _OFFICIAL.fullmatch(spec.compose.image):
        return Programs(version, f"{official['name']}{version}{official['variant'] or ''}", spec.local.bindir)
    hint = f"name its successor, with the same extensions: haop upgrade --to {version} --image IMAGE"
    raise Refused(f"the nodes run the image {spec.compose.image}", hint=hint)


def _programs_folder(text: str, version: int) -> str:
    folder = Path(os.path.expanduser(text)).absolute()  # noqa: PTH111 - never raises
    if not os.access(folder / "postgres", os.F_OK):
        hint = f"name the folder that has it, such as /usr/lib/postgresql/{version}/bin"
        raise Refused(f"--bindir: there is no program postgres in {folder}", hint=hint)
    return str(folder)


def cluster_with(project: Project, programs: Programs) -> Cluster:
    """Return the cluster as it is with these programs; `haop.toml` changes only when it is applied.

    Raises:
        Refused: `haop.toml` cannot be edited, or would not be valid.
    """
    try:
        changed = loading.with_edits(project, Edit(CONFIG, partial(config_with_programs, programs=programs)))
    except BadConfiguration as error:
        raise Refused(f"with PostgreSQL {programs.postgres}: {error.__cause__}") from error
    return Cluster.of(changed)


def config_with_programs(text: str, programs: Programs) -> str:
    """Return the text of a `haop.toml` with these programs. Pure.

    Raises:
        Refused: the text cannot be edited.
    """
    text = toml_text.with_key(text, "cluster", "postgres", programs.postgres)
    text = toml_text.with_key(text, "compose", "image", programs.image)
    return toml_text.with_key(text, "local", "bindir", programs.bindir)
