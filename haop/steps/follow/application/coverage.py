"""Findings about mounts and images that the follower lacks, although the user has not excluded them."""

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace

from haop.application.declared import ComposeLocation
from haop.application.mount_names import is_excluded, unused_entries
from haop.application.omissions import WITH_FILES, Omission
from haop.application.override_record import override_of
from haop.application.synced_mounts import SyncedMounts
from haop.clients.docker.daemon import Docker
from haop.core.project import CONFIG, Project
from haop.core.state.records.pairing import PEER_FILES, Pairing, Stage
from haop.errors import HaopError
from haop.model.application_report import AddedMount, ServicesReport
from haop.model.config import reading
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.steps.file_sync import survey, synced_mounts
from haop.steps.file_sync.records import SYNCED_MOUNTS
from haop.steps.file_sync.survey import Survey
from haop.steps.follow import peer_files
from haop.steps.follow.application import running_services
from haop.steps.follow.findings import follow_command
from haop.steps.peer.settings import TABLE, link_of
from haop.system.tolerance import tolerated

NOT_COPIED = "files-not-copied"


def findings(project: Project, paired: Pairing) -> Iterator[Finding]:
    """Yield the findings about what the file sync leaves out, for a cluster with `[follow] files`.

    Only a command sees these findings, because they need the application's folder.
    """
    command = follow_command(paired) if paired.stage is Stage.FOLLOWER else f"on {paired.peer}: haop follow"
    if not (record := SYNCED_MOUNTS.read(project)):
        message = "[follow] has files = true, but no mounts are chosen, so no file is copied"
        yield Finding(code="files-not-set-up", severity=Severity.WARNING, message=message, hint=command)
    elif paired.stage is Stage.SOURCE and (found := survey.examine(project, only_mounts=True)) and not found.problem:
        exclude, report = (
            (*found.exclude, *peer_exclude(project)),
            running_services.read_own(project.records, paired.term),
        )
        yield from mount_findings(found, record, exclude, command)
        yield from _unsyncable_findings(_unsyncable(found, record, report, exclude))
    elif paired.stage is Stage.FOLLOWER:
        yield from follower_findings(project, paired)


def follower_findings(project: Project, paired: Pairing) -> Iterator[Finding]:
    """Yield findings for the mounts and images that the synced Compose files need and the follower lacks.

    A failure is only logged, because it must not stop a promotion.
    """
    with tolerated("the application's volumes and images were not examined", HaopError, OSError):
        if (
            not ((record := synced_mounts.read_if_enabled(project)) and (found := survey.examine(project)))
            or found.problem
        ):
            return
        command, exclude = follow_command(paired), (*found.exclude, *peer_exclude(project))
        found = replace(found, omitted={**found.omitted, **_only_on_source(project, found, record)})
        # Only the source's containers show all the mounts that an entry of exclude may name.
        yield from (each for each in mount_findings(found, record, exclude, command) if each.code == NOT_COPIED)
        yield from _unsyncable_findings(
            _unsyncable(found, record, running_services.read_source(project.records), exclude)
        )
        if missing := _missing_images(project, found):
            message = (
                f"this follower lacks images, which a promotion must pull or build: {', '.join(missing)}; "
                f"to get them while {paired.peer} runs: {command}"
            )
            yield Finding(code="follower-lacks-images", severity=Severity.INFO, message=message)


def recorded_findings(project: Project, paired: Pairing) -> Iterator[Finding]:
    """Yield the findings that need no Compose file: for the guard, and for a cluster without the file sync."""
    link, record = link_of(project.spec), synced_mounts.read_if_enabled(project)
    if paired.stage is Stage.SOURCE:
        yield from new_volume_findings(project, paired)
    elif paired.stage is Stage.FOLLOWER and link and record:
        exclude = (*link.exclude, *peer_exclude(project))
        if offers := missing_offers(running_services.read_source(project.records), record, exclude):
            yield _not_copied([offer.name for offer in offers], follow_command(paired))
    elif paired.stage is Stage.FOLLOWER and link and not (link.files or link.declines_files) and override_of(project):
        yield Finding(
            code="files-not-set-up",
            severity=Severity.WARNING,
            message="this follower has no copy of the application's files, and they were not declined",
            hint=f"copy them: {follow_command(paired)} --files; or decline them with --no-files",
        )


def missing_offers(
    report: ServicesReport | None, record: SyncedMounts, exclude: Sequence[str]
) -> tuple[AddedMount, ...]:
    """Return the mounts that the source has added, and that this follower neither syncs nor leaves out. Pure."""
    known = {*record.declined, *(mount.name for mount in record.places)}
    offers = dict.fromkeys(offer for _, _, offer in (report.added() if report else ()))
    return tuple(offer for offer in offers if offer.name not in known and not is_excluded(offer.name, exclude))


def new_volume_findings(project: Project, paired: Pairing) -> Iterator[Finding]:
    """Yield a finding if the source's containers use volumes of their Compose project that are not synced."""
    report, record = running_services.read_own(project.records, paired.term), synced_mounts.read_if_enabled(project)
    if not (report and record and (override := override_of(project)) and (link := link_of(project.spec))):
        return
    prefix, exclude = f"{override.project.name}_", (*link.exclude, *peer_exclude(project))
    known = {*record.declined, *exclude, *(each.name for each in record.places)}
    volumes = {source for _, _, source in report.uncopied() if source.startswith(prefix)} - known
    if names := sorted({each.removeprefix(prefix) for each in volumes} - known):
        yield _not_copied(names, f"on {paired.peer}: haop follow")


def unsyncable_mounts(project: Project) -> list[str]:
    """Return the mounts with data that this follower cannot sync, and that the user has not excluded."""
    with tolerated("the application's mounts were not examined", HaopError, OSError):
        if (record := synced_mounts.read_if_enabled(project)) and (found := survey.examine(project, only_mounts=True)):
            report, exclude = running_services.read_source(project.records), (*found.exclude, *peer_exclude(project))
            return _unsyncable(found, record, report, exclude)
    return []


def _unsyncable(
    found: Survey, record: SyncedMounts, report: ServicesReport | None, exclude: Sequence[str]
) -> list[str]:
    """Return the mounts with files that no sync can copy. The source reports the anonymous volumes that have any."""
    reasons = WITH_FILES - {Omission.UNDECLARED, Omission.ANONYMOUS}
    names = {name for name, why in found.omitted.items() if why in reasons}
    # A follower takes a single file that it lacks for a folder.
    declined = (
        each for each in found.places if each.mount.name in record.declined and not record.includes(each.location)
    )
    names |= {
        each.mount.name for each in declined if each.location.startswith("/") and not os.path.lexists(each.location)
    }
    names |= {f"{at} of {service}" for service, at, source in (report.uncopied() if report else ()) if not source}
    return sorted(name for name in names if not is_excluded(name, exclude))


def _unsyncable_findings(names: Sequence[str]) -> Iterator[Finding]:
    if names:
        yield Finding(
            code=NOT_COPIED,
            severity=Severity.WARNING,
            message=f"the application has files that the follower cannot copy: {', '.join(names)}",
            hint=Hint(
                "move them into a named volume or the Compose folder; or, if you copy them yourself or do not need "
                "them, add them to exclude under [follow], then: haop up",
                "up",
            ),
        )


def mount_findings(found: Survey, record: SyncedMounts, exclude: Sequence[str], command: str) -> Iterator[Finding]:
    """Yield findings for mounts that are not synced, and for entries of `exclude` that name no mount. Pure."""
    missing = [each.mount.name for each in found.places if not record.includes(each.location)]
    missing = [name for name in missing if name not in record.declined and not is_excluded(name, exclude)]
    undeclared = [name for name, why in found.omitted.items() if why == Omission.UNDECLARED]
    undeclared = [name for name in undeclared if not is_excluded(name, exclude)]
    if missing or undeclared:
        declare = f"name {', '.join(undeclared)} in the Compose files or their .env; then " if undeclared else ""
        yield _not_copied(missing + undeclared, declare + command)
    names = [each.mount.name for each in found.places]
    if unused := unused_entries(exclude, [*names, *found.omitted]):
        message = f"exclude under [follow] has {', '.join(unused)}, which names none of the mounts: {', '.join(names)}"
        yield Finding(code="files-exclude-unused", severity=Severity.INFO, message=message)


def _not_copied(names: Sequence[str], remedy: str) -> Finding:
    return Finding(
        code="files-not-copied",
        severity=Severity.WARNING,
        message=f"the application mounts what the follower does not copy: {', '.join(names)}",
        hint=Hint(f"{remedy}; or add it to exclude under [follow], then: haop up", "up", includes=[remedy]),
    )


def _only_on_source(project: Project, found: Survey, record: SyncedMounts) -> dict[str, str]:
    """Return the new mounts of the source's containers that this machine's Compose files lack.

    The files here may be older, edited or fewer. A promotion would not mount them, also if their files are copied.
    """
    if not (report := running_services.read_source(project.records)):
        return {}
    added = ((service, target, offer.name) for service, target, offer in report.added())
    return {
        name: Omission.UNDECLARED
        for service, target, name in (*report.uncopied(), *added)
        if name and (service, target) not in found.targets and name not in record.declined
    }


def _missing_images(project: Project, found: Survey) -> list[str]:
    override = override_of(project)
    assert override
    docker, names = (
        Docker(),
        {ComposeLocation.of(override.project).named(each.name) for each in found.images},
    )
    return sorted(name for name in names if not docker.has_image(name))


def peer_exclude(project: Project) -> list[str]:
    """Return `[follow] exclude` from the stored copy of the other machine's `haop.toml`; empty if it is unreadable."""
    with suppress(ValueError, LookupError, TypeError):
        table = reading.parse(peer_files.read(project.records, PEER_FILES)[CONFIG])[TABLE]
        return [str(each).rstrip("/") for each in table["exclude"]]
    return []
