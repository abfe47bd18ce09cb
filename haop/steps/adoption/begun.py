"""Finds an adoption that has begun, so that a repeated `haop adopt` goes on with it. Changes nothing."""

from pathlib import Path

from haop.application.adoption_record import AdoptionRecord
from haop.core.project import CONFIG, load
from haop.errors import Refused
from haop.model.config.spec import node_image
from haop.model.hint import Hint
from haop.steps.adoption import renamed
from haop.steps.adoption.facts import OldContainer
from haop.steps.adoption.options import AdoptOptions
from haop.steps.adoption.unfinished import outdated_folder


def in_place(service: str, base: Path, options: AdoptOptions) -> tuple[Path, AdoptionRecord] | None:
    """Return the folder and record of a service's adoption in place. Its old container may be gone."""
    for config in sorted(base.glob(f"*/{CONFIG}")):
        record, folder = AdoptionRecord.read(config.parent), config.parent.resolve()
        if record and record.override and record.override.service == service:
            renamed.require_same_folder(record.override, folder)
            _require_resumable(folder, record, options)
            return folder, record
    return None


def in_folder(folder: Path, old: OldContainer, options: AdoptOptions) -> AdoptionRecord:
    """Return the record of the container's adoption that has begun in this folder.

    Raises:
        Refused: the folder belongs to another project.
    """
    if not (record := AdoptionRecord.read(folder)):
        raise Refused(f"{folder} is already a project", hint=Hint("choose a new folder: haop adopt NAME DIR", "adopt"))
    if record.id != old.id and not (record.override and record.container == old.name):
        raise Refused(f"{folder} belongs to the adopted {record.container}, not {old.name}", hint="choose a new folder")
    _require_resumable(folder, record, options)
    return record


def _require_resumable(folder: Path, record: AdoptionRecord, options: AdoptOptions) -> None:
    """Refuse an outdated folder, and options that differ from those with which the adoption began."""
    project = load(folder)
    if not record.released and (finding := outdated_folder(project)):
        raise Refused(finding.message, hint=finding.hint)
    if options.postgres or options.image:
        spec = project.spec
        if options.postgres not in {None, spec.postgres} or options.image not in {None, node_image(spec)}:
            hint = Hint("run it without --postgres and --image; or begin again after: haop adopt --undo", "adopt")
            raise Refused(f"the cluster in {folder} has the image {node_image(spec)} already", hint=hint)
    if options.stop_with_stack is not None and options.stop_with_stack != project.spec.application.stops_nodes:
        hint = Hint(f"set stop_with_stack under [endpoint] in {folder / CONFIG}, then: haop up", "up")
        raise Refused(f"{record.container} is adopted already", hint=hint)
