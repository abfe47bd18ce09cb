"""Fits the stored project of a protected or an adopted service to the application's folder on the new machine."""

import os
from collections.abc import Callable
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from pathlib import Path, PurePosixPath

from haop.application import compose_project, override_file, relocation, start_command
from haop.application.adoption_record import AdoptionRecord
from haop.application.compose_project import ComposeProject
from haop.clients.docker.daemon import Docker
from haop.core.operations.other_machine import parse_spec
from haop.core.project import toml_text
from haop.core.state.record import DOT_HAOP
from haop.core.state.records.configuration import ADOPTION
from haop.errors import Refused
from haop.model import named_folder
from haop.model.config.container import TABLE
from haop.model.config.sections import image_layout
from haop.model.config.spec import node_image
from haop.restore.machine import compose_files
from haop.restore.machine.compose_files import FoundService, LostService
from haop.restore.machine.stored import StoredProject
from haop.steps.adoption.new_machine import NO_CONTAINER
from haop.steps.protect.definition import DEFINITION
from haop.steps.protect.records import ORIGIN, Definition, Origin


@dataclass(frozen=True, slots=True, kw_only=True)
class Application:
    """The application whose database comes back as a service of its Compose project."""

    lost: LostService
    found: FoundService
    config: str  # haop.toml, with this machine's paths and names
    write_record: Callable[[], object] = field(repr=False)

    @property
    def next_step(self) -> str:
        """What the operator does once the database runs."""
        project = self.found.project
        if self.lost.is_from_record:
            return ""
        if container := self.lost.keys.get("container_name"):
            return (
                f"{container} lacks its former networks and limits; to get them: docker compose down, then create it "
                f"as you always do, with --volume {self.found.volume}:{self.lost.mount}"
            )
        if self.found.stand_in:
            name = os.path.relpath(project.files[0], project.folder)
            return f"{name} has only the database: replace it with your application's files, then: {self.found.command}"
        return f"start the application: {start_command.of_project(project)}"


def folder_name(stored: StoredProject) -> str | None:
    """Return the name of the project's folder within the application's; None for a project without an application."""
    spec, record = stored.spec, AdoptionRecord.parse(stored.text(ADOPTION.in_project))
    if spec and record and record.override:
        name = PurePosixPath(named_folder.folder_in(record.override.text) or "").name
        return name if name.strip(".") else spec.name
    return spec.name if spec and spec.container else None


def plan(stored: StoredProject, config: str, root: Path, image: str | None) -> Application | None:
    """Examine the folder around `root`; return None if the database is no service of a Compose project there."""
    if parse_spec(config).container:
        return _protected(stored, config, root, image)
    record = AdoptionRecord.parse(stored.text(ADOPTION.in_project))
    return _adopted(record, config, root) if record and record.override else None


def _protected(stored: StoredProject, config: str, root: Path, image: str | None) -> Application | None:
    spec = parse_spec(config)
    assert spec.container
    name, service = spec.container.name, spec.container.service or "db"
    listed = Docker().client.containers(all=True, filters={"name": name}) if name else ()
    if any(f"/{name}" in each["Names"] for each in listed):
        return None
    if content := stored.files.get(DEFINITION.in_project):
        old = DEFINITION.decode(content)
    else:  # the container did not exist at any `haop up`
        old = Definition(volume="data", mount=image_layout(spec.postgres).mount, keys={})
    if name and compose_project.default_file(root.parent) and not old.is_from_record:
        raise Refused(f"{spec.container} does not exist", hint="create it as you always do; then repeat this command")
    unknown = ComposeProject(name=spec.container.project or f"{spec.name}-database", folder=str(root.parent), files=())
    lost = LostService(
        project=ComposeProject(**old.project) if old.project else unknown,
        name=service,
        volume=old.volume,
        mount=old.mount,
        keys={**old.keys, "image": image or old.keys.get("image", f"postgres:{spec.postgres}"), "container_name": name},
        is_from_record=old.is_from_record,
    )
    found = compose_files.find(lost, root.parent)
    if image and lost.is_from_record:
        raise Refused("--image: the container returns with its recorded image", hint="leave that option out")
    if image and not found.stand_in:
        raise Refused(f"--image: your Compose file decides the image of {service}", hint="name the image there")
    if not name:
        config = toml_text.with_key(config, TABLE, "project", found.project.name)
    origin = Origin(
        project=asdict(found.project), service=name if name and old.is_from_record else service, volume=None
    )
    return Application(
        lost=lost, found=found, config=config, write_record=partial(ORIGIN.write, root / DOT_HAOP, origin)
    )


def _adopted(record: AdoptionRecord, config: str, root: Path) -> Application:
    spec, override = parse_spec(config), record.override
    assert override
    old = override.project
    lost = LostService(
        project=replace(old, files=[file for file in old.files if override.copy or file != override.file]),
        name=override.service,
        volume=record.taken.volume,
        mount=record.taken.mount,
        keys={"image": node_image(spec), "environment": {"POSTGRES_USER": spec.owner, "POSTGRES_DB": spec.database}},
        command=f"haop adopt {override.service}; haop up",
    )
    found = compose_files.find(lost, root.parent)
    if found.stand_in and node_image(spec).startswith("haop-adopted-"):
        raise Refused(
            f"the application builds the image of {override.service}, and {root.parent} has no Compose file",
            hint=f"copy the application's folder here; or name an image, such as: --image postgres:{spec.postgres}",
        )
    config = relocation.relocated_config(config, old, found.project, spec.compose.networks)
    if spec.compose.volumes:
        mounts = [compose_files.moved_volume(each, old, found.project) for each in spec.compose.volumes]
        config = toml_text.with_key(config, "compose", "volumes", mounts)
    for node, volume in spec.application.volumes.items():
        if volume == record.taken.volume:  # after a dump the node has a volume of its own
            config = toml_text.with_node_key(config, node, "volume", found.volume)
    volume = next(iter(parse_spec(config).application.volumes.values()), found.volume)
    here = replace(
        record,
        container=record.container.replace(old.name, found.project.name, 1),
        id=NO_CONTAINER,
        taken=replace(record.taken, volume=volume),
        undo=("haop adopt --undo",),
        override=replace(relocation.with_paths_in(root.parent, override, root.name), project=found.project),
        dump=None,  # the old server's data are lost, so an undo cannot return to them
        is_marked=False,
    )
    return Application(lost=lost, found=found, config=config, write_record=partial(_write_adoption, here, root))


def _write_adoption(record: AdoptionRecord, root: Path) -> None:
    """Write the adoption's record, and this machine's names into an override that a checkout has brought along."""
    assert record.override
    override = relocation.write_names(override_file.as_on_disk(record.override, root), root)
    replace(record, override=override).save(root, prepared=True, moved=True, done=True)
