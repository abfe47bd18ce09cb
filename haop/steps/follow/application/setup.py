"""The part of `haop follow` that concerns the application's files."""

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from haop.application import compose_project, data_mounts, exposure, mount_names, override_file, sizes
from haop.application.adoption_record import AdoptionRecord
from haop.application.declared import PROJECT, ComposeLocation
from haop.application.override_record import override_of
from haop.application.sizes import Size
from haop.clients.docker import helpers
from haop.clients.docker.daemon import Docker
from haop.core.cluster import Cluster
from haop.core.project import Project, records_of, toml_text
from haop.core.state.record import converted
from haop.core.state.records import pairing
from haop.errors import HaopError, Refused
from haop.model.config.spec import ClusterSpec, node_image
from haop.steps.file_sync import containers, plan, private_parents, survey
from haop.steps.file_sync.plan import SyncPlan
from haop.steps.file_sync.records import SYNCED_MOUNTS
from haop.steps.file_sync.survey import Survey
from haop.steps.follow import image_transfer
from haop.steps.follow.application import copied_folder, reporting
from haop.steps.follow.application.copied_folder import CopiedFolder
from haop.steps.follow.application.image_link import OtherMachine
from haop.steps.follow.application.service_images import ServiceImages, stale_hint, stale_message
from haop.steps.follow.offer import Offer
from haop.steps.follow.remote import Remote
from haop.steps.peer.settings import LinkSettings, link_of
from haop.system.dialogue import Operator
from haop.system.progress import Progress


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncOptions:
    """The options of `haop follow` that concern the file sync."""

    files: bool | None
    exclude: tuple[str, ...]
    ask: Callable[[str], bool]  # if neither a flag nor an earlier choice decides


def survey_to_sync(options: SyncOptions, offer: Offer, link: LinkSettings | None) -> Survey | None:
    """Return the source's description of its application's mounts and images; None if no files are to be synced.

    A new follower has the `link` of its source.

    Raises:
        Refused: the files are wanted, and the source does not know them.
    """
    found, is_wanted = offer.application, options.files
    if is_wanted is None and link and (link.files or link.declines_files):
        is_wanted = link.files
    elif is_wanted is None and found:
        is_wanted = options.ask("Keep a copy of the application's folder and volumes, too?")
    if not is_wanted:
        if options.exclude:
            raise Refused("--exclude is for the copy of the application's files", hint="add --files, or omit it")
        return None
    if not found:
        message = "haop knows only the files of a Compose project whose database it has adopted"
        raise Refused(message, hint="follow without them: --no-files")
    if found.problem:
        hint = "there, `docker compose config` must work after a login; or follow without the files: --no-files"
        raise Refused(f"Compose cannot read the application on {offer.machine}: {found.problem}", hint=hint)
    return found


def expected_folder(original: AdoptionRecord, found: Survey, root: Path, cluster: str) -> CopiedFolder:
    """Return the copied folder as it will be once the files have arrived beside the project folder `root`.

    Raises:
        Refused: the Compose project would have the name of another one, whose volumes the file sync would then fill.
    """
    assert original.override
    folder = str(root.parent)
    site = ComposeLocation(
        folder,
        found.project.replace(PROJECT, compose_project.name_for_folder(folder) or original.override.project.name),
    )
    if site.project == cluster:
        raise Refused(f"Compose would name the application {cluster}, like the cluster", hint="rename this folder")
    for container in data_mounts.containers_of(Docker(), site):
        other = container["Labels"].get("com.docker.compose.project.working_dir", folder)
        if os.path.realpath(other) != folder:
            hint = "give this folder another name" if PROJECT in found.project else "use a machine without it"
            raise Refused(f"this machine has a Compose project {site.project} already, in {other}", hint=hint)
    data = (
        site.locate(each.volume or each.source) for each in found.of_database if each.target == original.taken.mount
    )
    return copied_folder.predict(original, root, site.project, next(data, None), found.database_image)


def with_node_mounts(text: str, found: Survey, copied: CopiedFolder) -> str:
    """Return a `haop.toml` whose nodes mount this machine's volumes and folders, which a service may share."""
    there, here = ComposeLocation.of(copied.original.project), ComposeLocation.of(copied.override.project)
    successors = {there.locate(each.volume or each.source): here.locate(each.source) for each in found.of_database}
    entries = []
    for entry in toml_text.parse(text).get("compose", {}).get("volumes", ()):
        source, _, rest = entry.partition(":")
        entries.append(f"{successors.get(source, source)}:{rest}")
    return toml_text.with_key(text, "compose", "volumes", entries) if entries else text


def plan_file_sync(
    remote: Remote,
    offer: Offer,
    root: Path,
    spec: ClusterSpec,
    adoption: AdoptionRecord,
    *,
    progress: Progress,
) -> SyncPlan:
    """Plan the file sync for the follower in `root`. Changes nothing.

    Raises:
        Refused: Compose needs a file that is neither here nor copied.
    """
    docker, link, found, override = Docker(), link_of(spec), offer.application, adoption.override
    assert link
    assert found
    assert override
    exclude = tuple(dict.fromkeys((*found.exclude, *link.exclude)))

    def measure(names: Sequence[str]) -> dict[str, Size]:
        with progress.step("measure the application's files") as report:
            answer = remote.ask({"ask": "measure", "names": names, "exclude": exclude}, report)
        return {name: converted(answer[name], Size) for name in names}

    sync_plan = plan.plan_sync(
        found,
        override,
        survey.limits(root, spec, adoption),
        measure,
        exclude=exclude,
        earlier=SYNCED_MOUNTS.read(records_of(root)) if adoption == AdoptionRecord.read(root) else None,
        shares_engine=helpers.is_running(docker, offer.container),
    )
    for file in copied_folder.missing_files(override):
        if not sync_plan.brings(file):
            why = sync_plan.omitted.get(mount_names.COMPOSE_FOLDER, "it is excluded, or outside the folder")
            hint = "copy it yourself, and repeat the command"
            raise Refused(f"Compose needs {file}, which haop does not copy: {why}", hint=hint)
    if not docker.has_image(node_image(spec)):
        return sync_plan
    return replace(sync_plan, present=sizes.measure(sync_plan.record, exclude, node_image(spec)))


def first_sync(cluster: Cluster, sync_plan: SyncPlan, progress: Progress) -> None:
    """Record the mounts, wait for their files, and check that Compose uses them. The machines must be paired."""
    project = cluster.project
    adoption = AdoptionRecord.read(project.root)
    assert adoption
    assert adoption.override
    private_parents.create(sync_plan.survey, sync_plan.record, node_image(project.spec))
    SYNCED_MOUNTS.write(project, sync_plan.record)
    containers.sync_now(cluster, progress)
    if missing := copied_folder.missing_files(adoption.override):
        hint = "if it is a symbolic link, provide the file that it leads to; then: haop follow"
        raise HaopError(f"the copy lacks {missing[0]}", hint=hint)
    if not override_file.is_written(adoption.override):  # a checkout may have removed it on the source
        override_file.write(adoption.override)
    exposure.keep_out(project)  # the Compose files have arrived, and images are built next
    plan.verify_mounts(sync_plan, adoption.override, survey.limits(project.root, project.spec, adoption))


def renew_images(project: Project, operator: Operator, sync_plan: SyncPlan | None = None) -> None:
    """Get the images that the source runs; with a plan, also those of its other services. A failure is a warning."""
    paired, override = pairing.read(project.records), override_of(project)
    if not (paired and override):
        return
    reporting.fetch_source_report(project)
    present = ServiceImages(project, Docker())
    for image, why in present.renew(present.stale(), OtherMachine(project), operator).items():
        operator.warn(f"{stale_message([image], paired)}: {why}", stale_hint([image], paired))
    settled = {each.name for each in present.to_start()}
    if sync_plan and paired.url:
        for each in sync_plan.survey.images:
            if ComposeLocation.of(override.project).named(each.name).removesuffix(":latest") not in settled:
                image_transfer.provide_for_idle_service(Remote.parse(paired.url), each, override.project, operator)
