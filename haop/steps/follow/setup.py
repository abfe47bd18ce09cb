"""`haop follow URL`: make this machine the follower of a cluster. Safe to repeat, also after an upgrade."""

import platform
import shutil
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path, PurePosixPath

from haop import __version__
from haop.application import database_service, relocation
from haop.application.adoption_record import AdoptionRecord
from haop.backup.config import archives
from haop.clients.docker import compose, engine, helpers
from haop.clients.docker.containers import Containers
from haop.clients.docker.daemon import Docker
from haop.core.cluster import Cluster, adopted_volume
from haop.core.operations import desired_configuration, other_machine, placement, status
from haop.core.operations.apply import apply
from haop.core.project import CONFIG, ENV, Edit, identity, load, location, records_of, toml_text
from haop.core.project.audit import audited
from haop.core.runtimes.compose import applied_volume, bundle, preflight
from haop.core.state import directory
from haop.core.state.record import DOT_HAOP, converted
from haop.core.state.records import pairing
from haop.core.state.records.configuration import ADOPTION
from haop.core.state.records.pairing import BASE_FILES, PEER_FILES, Pairing, Stage
from haop.core.state.records.runtimes import NODE_FOLDERS
from haop.errors import ConnectionFailed, DeadlineExceeded, HaopError, Refused
from haop.guard import config as guard
from haop.model import named_folder, saved_text
from haop.model.config.spec import ClusterSpec, node_image
from haop.model.hint import only_up
from haop.model.server import Role
from haop.model.service import Endpoint
from haop.model.text import size
from haop.steps.file_sync import containers
from haop.steps.file_sync import plan as file_sync_plan
from haop.steps.file_sync.records import SYNCED_MOUNTS
from haop.steps.follow import divergence, findings, follower, image_transfer, peer_files, project_files, reclone
from haop.steps.follow.application import copied_folder, running_services
from haop.steps.follow.application import setup as application_setup
from haop.steps.follow.application.setup import SyncOptions
from haop.steps.follow.offer import Admission, Offer, folder_stamp
from haop.steps.follow.prerequisites import require_guard_service
from haop.steps.follow.project_files import FollowerSite
from haop.steps.follow.remote import Remote
from haop.steps.peer import channel
from haop.steps.peer.settings import PORT, TABLE, link_of
from haop.system.dialogue import Operator
from haop.system.progress import Progress
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_DISK_FACTOR, _DISK_BYTES = 1.1, 2**28  # the data, and room for WAL


@dataclass(frozen=True, slots=True, kw_only=True)
class FollowPlan:
    """What `haop follow` will do."""

    remote: Remote
    offer: Offer
    site: FollowerSite
    text: str  # of haop.toml
    is_new: bool  # else the folder has a follower, or a demoted cluster
    keys: Mapping[str, object]  # that it sets under [follow]
    application: file_sync_plan.SyncPlan | None = None
    lines: tuple[str, ...] = ()
    deletes_data: bool = False  # of another database than the source's, although that was not upgraded


def plan(url: str, start: Path, port: int | None, options: SyncOptions, progress: Progress) -> FollowPlan:
    """Ask the source, examine this machine, and return the plan of `haop follow`. Changes nothing.

    Raises:
        Refused: the source cannot be followed, or not from here.
        HostUnreachable: ssh has failed.
    """
    remote, docker = Remote.parse(url), Docker()
    engine.require_capable(docker.client)
    address = remote.address()
    with progress.step(f"ask {remote.host}") as report:
        answer = remote.ask({"ask": "describe"}, report)
    if answer.get("haop") != __version__:
        message = f"{remote.host} has haop {answer.get('haop')}, this machine {__version__}"
        raise Refused(message, hint="install the same version on both machines")
    offer = converted(answer, Offer)
    if offer.architecture != (ours := engine.architecture(docker.client)):
        message = f"this machine has the architecture {ours}, but the data of {remote.host} are of {offer.architecture}"
        raise Refused(message, hint="choose a machine with the same architecture")
    spec, source = other_machine.parse_spec(offer.files[CONFIG]), Endpoint(address, port or offer.port or PORT)
    original = AdoptionRecord.parse(offer.files.get(ADOPTION.in_project))
    root = _project_folder(start.resolve(), spec, original)
    location.require_trusted_destination(root)
    if _is_new(root, offer, spec):
        planned, is_clone = _plan_new_follower(remote, offer, root, source, options), True
        adoption = planned.site.copy.record if planned.site.copy else None
    else:
        planned, is_clone = _plan_existing_follower(remote, offer, root, source, options)
        adoption = AdoptionRecord.read(root)
    spec = other_machine.parse_spec(planned.text)
    with engine.translate_errors("ask Docker for its folder"):
        docker_root = docker.client.info()["DockerRootDir"]
    data = next((each for each in spec.application.volumes.values() if each.startswith("/")), docker_root)
    free = _require_disk(Path(data), offer) if is_clone else None
    if planned.keys["files"]:
        if not (adoption and adoption.override):
            raise Refused(f"{root} has no record of the adoption", hint="write it again from the cluster: haop join")
        sync_plan = application_setup.plan_file_sync(remote, offer, root, spec, adoption, progress=progress)
        file_sync_plan.require_disk(sync_plan, docker_root, {data: int(offer.bytes * _DISK_FACTOR)} if is_clone else {})
        planned = replace(planned, application=sync_plan)
    return replace(planned, lines=(*_plan_lines(planned, free, is_clone=is_clone), *_file_sync_lines(planned)))


def write_project(planned: FollowPlan, progress: Progress) -> None:
    """Get the image, and write the files of a new follower."""
    paired = Pairing(stage=Stage.FOLLOWER, peer=planned.remote.host, url=planned.remote.url)
    if planned.is_new:
        image = image_transfer.provide_for_nodes(planned.remote, planned.offer.image, progress)
        project_files.write(planned.offer, planned.site, project_files.with_image(planned.text, image), paired)
        base = {name: planned.offer.files[name] for name in (CONFIG, ENV)}
        peer_files.write(planned.site.root / DOT_HAOP, BASE_FILES, base)
    elif not pairing.read(records := records_of(planned.site.root)):
        pairing.write(records, paired)


def run(
    cluster: Cluster, planned: FollowPlan, progress: Operator, check_source: follower.SourceCheck
) -> tuple[Cluster, status.Assessment]:
    """Pair the two machines, clone, and copy the files. The caller holds the project's lock.

    Raises:
        HaopError: a step failed; the same command goes on from there.
    """
    with audited(cluster.project, "follow") as outcome:
        outcome.detail = planned.remote.url
        cluster = cluster.edited(Edit(CONFIG, partial(toml_text.with_table, table=TABLE, values=planned.keys)))
        cluster = placement.for_up(cluster, progress)
        require_guard_service(cluster)
        if not planned.application:
            _end_file_sync(cluster)
        if not divergence.has_data(cluster):
            _sync_for_nodes(cluster, planned, progress)
            _prepare_promotion(Cluster.of(cluster.project.whole), progress)
        _pair(cluster, planned, progress)
        image = image_transfer.provide_for_nodes(planned.remote, planned.offer.image, progress)
        if reclone.is_needed(cluster, planned.offer):
            pairing.update(cluster.project.records, lambda paired: replace(paired, stage=Stage.FOLLOWER))
            cluster = reclone.replace_data(cluster.in_its_role(), planned.offer, image, progress, check_source)
        else:
            cluster = cluster.edited(Edit(CONFIG, partial(project_files.with_image, name=image)))
        cluster, assessment = follower.become_follower(cluster, progress, check_source)
        if planned.application:  # last: the database is protected, however long this takes
            application_setup.first_sync(cluster, planned.application, progress)
            database_service.create(cluster, progress)
            application_setup.renew_images(cluster.project, progress, planned.application)
            follower.await_contact(cluster.project, lambda _contact: True)
            assessment = status.observe(cluster)
    return cluster, assessment


def _plan_new_follower(remote: Remote, offer: Offer, root: Path, source: Endpoint, options: SyncOptions) -> FollowPlan:
    spec, original = (
        other_machine.parse_spec(offer.files[CONFIG]),
        AdoptionRecord.parse(offer.files.get(ADOPTION.in_project)),
    )
    name = f"{spec.name[:22]}-follower" if spec.name in applied_volume.clusters() else spec.name
    if name in applied_volume.clusters():
        raise Refused(f"this machine has a cluster {name} already", hint="run the command in its folder")
    survey, copied = application_setup.survey_to_sync(options, offer, link_of(spec)), None
    if original and survey:
        copied = application_setup.expected_folder(original, survey, root, name)
    elif original and original.override and original.done:
        copied = copied_folder.plan(original, root.parent, root.name)
    site, keys = (
        FollowerSite(root=root, name=name, source=source, copy=copied),
        _follow_keys(offer, source, options.exclude, has_files=bool(survey)),
    )
    text = toml_text.with_table(project_files.follower_config(offer, site), TABLE, keys)
    if survey and copied:
        text = application_setup.with_node_mounts(text, survey, copied)
    other_machine.require_empty_volume(other_machine.parse_spec(text))
    return FollowPlan(remote=remote, offer=offer, site=site, text=text, is_new=True, keys=keys)


def _plan_existing_follower(
    remote: Remote, offer: Offer, root: Path, source: Endpoint, options: SyncOptions
) -> tuple[FollowPlan, bool]:
    """Return the plan for a folder that has a cluster already, and whether the cluster is cloned again."""
    project = load(root)
    if not desired_configuration.problem(project):
        project = desired_configuration.read(project).project
    adoption = AdoptionRecord.read(root) if project.spec.follows else None
    if adoption and adoption.override and relocation.has_moved(adoption.override, root):
        raise Refused(f"the application's folder is no longer {adoption.override.project.folder}", hint=only_up())
    link = link_of(project.spec)
    survey = application_setup.survey_to_sync(options, offer, link)
    keys = _follow_keys(offer, source, (*(link.exclude if link else ()), *options.exclude), has_files=bool(survey))
    is_clone = reclone.is_needed(Cluster.of(project), offer)
    planned = FollowPlan(
        remote=remote,
        offer=offer,
        site=FollowerSite(root=root, name=project.spec.name, source=source, copy=None),
        text=toml_text.with_table(project.config, TABLE, keys),
        is_new=False,
        keys=keys,
        deletes_data=is_clone and other_machine.parse_spec(offer.files[CONFIG]).postgres <= project.spec.postgres,
    )
    return planned, is_clone


def _follow_keys(offer: Offer, source: Endpoint, exclude: tuple[str, ...], *, has_files: bool) -> dict[str, object]:
    """Return the keys to set under `[follow]`; the value None removes a key."""
    files = has_files if offer.application else None
    return {"peer": str(source), "files": files, "exclude": [*dict.fromkeys(exclude)] or None}


def _project_folder(start: Path, spec: ClusterSpec, original: AdoptionRecord | None) -> Path:
    """Return the follower's project folder; an adopted application has it as a sub-folder."""
    if (start / CONFIG).exists():
        return start
    if original and original.override and (named := named_folder.folder_in(original.override.text)):
        return start / PurePosixPath(named).name
    return start / spec.name if start.is_dir() and any(start.iterdir()) and not (start / DOT_HAOP).is_dir() else start


def _is_new(root: Path, offer: Offer, spec: ClusterSpec) -> bool:
    """Return whether the folder has no project, or only a copy of the source's.

    Raises:
        Refused: it has a cluster that takes writes.
    """
    if folder_stamp(root) == offer.stamp:
        raise Refused(f"{root} is the source's project folder", hint="run haop follow on the second machine, in a copy")
    if not (root / CONFIG).exists() and identity.project_folder_of(records_of(root)) != root:
        if taken := [name for name in (".env", "stack") if (root / name).exists() and not (root / DOT_HAOP).is_dir()]:
            raise Refused(f"{root} already has a {taken[0]}", hint="name another folder; haop does not overwrite it")
        return True
    # A command that was killed may not have moved the record to the new state directory.
    paired = pairing.read(records_of(root))
    if not paired and directory.is_new(records_of(root)):
        paired = pairing.read(root / DOT_HAOP)
    if paired and paired.stage is not Stage.SOURCE:
        if paired.stage in {Stage.PROMOTING, Stage.YIELDED}:
            raise Refused("a hand-over is not complete", hint="see what to do: haop status")
        return False
    with tolerated(f"the cluster in {root} could not be examined", HaopError, ValueError):
        name = other_machine.parse_spec(saved_text.decode((root / CONFIG).read_bytes())).name
        one_shot = Containers(name, None).inspect(bundle.APPLY)
        is_elsewhere = one_shot and preflight.project_folder_of(one_shot) != str(root)
        if (
            name == spec.name
            and (is_elsewhere or name not in applied_volume.clusters())
            and not (root / NODE_FOLDERS.in_project).exists()
        ):
            return True
        if not paired and _has_only_standbys(Cluster.of(load(root))):  # a follower whose record was damaged
            return False
    hint = "name another folder; or delete its data first: haop down --volumes"
    if paired:
        hint = f"if {paired.peer} was promoted, let it reach the port under [follow] here: this cluster is then fenced"
    raise Refused(f"{root} has a cluster of its own, which takes writes", hint=hint)


def _has_only_standbys(cluster: Cluster) -> bool:
    roles = {cluster.engine.role_on_disk(node.name) for node in cluster.project.spec.nodes}
    return cluster.project.spec.has_link and roles - {None} == {Role.STANDBY}


def _require_disk(path: Path, offer: Offer) -> int | None:
    """Return the free bytes for the nodes, or None if unknown; raise `Refused` if the clone would not fit."""
    try:
        free = shutil.disk_usage(next(each for each in (path, *path.parents) if each.exists())).free
    except OSError:
        return None
    if free < (needed := int(offer.bytes * _DISK_FACTOR) + _DISK_BYTES):
        raise Refused(
            f"the clone needs {size(needed)}, and {path} has {size(free)} free", hint="make room on that disk"
        )
    return free


def _plan_lines(planned: FollowPlan, free: int | None, *, is_clone: bool) -> Iterator[str]:
    offer, site, host = planned.offer, planned.site, planned.remote.host
    spec, link = other_machine.parse_spec(planned.text), link_of(other_machine.parse_spec(planned.text))
    postgres = other_machine.parse_spec(offer.files[CONFIG]).postgres
    yield f"follow {host} from {site.root}: PostgreSQL {postgres}, {size(offer.bytes)}"
    if planned.is_new:
        yield f"copy its haop.toml, passwords, CA and image; {spec.nodes[0].name} becomes a standby that serves reads"
    elif planned.deletes_data:
        yield f"{host} has another database than this machine; if only this one has your data: {findings.ACCEPT_LOSS}"
    elif is_clone:
        yield "clone it again, because it was upgraded; the data here stay until the clone is complete"
    certificate = None if planned.is_new else channel.own_certificate(records_of(site.root))
    if offer.follower and offer.follower_certificate != certificate:
        risk = "; it is not fenced yet: erase it, or it takes writes when it starts" if offer.awaits_divergence else ""
        yield f"its other machine, {offer.follower}, will no longer be admitted{risk}"
    if pairing.stage_of(records_of(site.root)) is Stage.DEMOTED and not is_clone:
        yield "commits that only this machine has are discarded; their WAL is kept"
    yield f"open port {site.source.port} there and {link and link.port} here; each admits only the other machine"
    if planned.is_new and link and link.port != site.source.port:
        yield f"port {site.source.port} is in use on this machine, so allow {link.port} in its firewall"
    yield f"while this machine is off, {host} keeps up to {offer.wal_limit} of WAL for it; no commit waits for it"
    if free is not None and free < offer.bytes * len(spec.nodes) * _DISK_FACTOR:
        yield f"{size(free)} are free: too little for the {len(spec.nodes)} nodes that run after haop promote"
    if planned.is_new:
        for archive in archives(spec.sidecars).values():
            yield f"after haop promote, backups go to {archive.repository} on this machine"
    if site.copy:
        yield f"add haop's override for {site.copy.override.service} to {Path(site.copy.override.file).name}"


def _file_sync_lines(planned: FollowPlan) -> Iterator[str]:
    if planned.application:
        yield from file_sync_plan.describe(planned.application)
        return
    site, spec = planned.site, other_machine.parse_spec(planned.text)
    if (theirs := link_of(other_machine.parse_spec(planned.offer.files[CONFIG]))) and theirs.files:
        yield "end the copy of the application's files; no file is deleted"
    mounted = (source for source, _, _ in spec.compose.mounts) if planned.is_new else ()
    if others := dict.fromkeys((*(site.copy.other_volumes if site.copy else ()), *mounted)):
        yield f"haop does not copy the application's other volumes and folders: {', '.join(others)}"
    if planned.offer.application:
        yield "for a copy of the application's files: haop follow --files"


def _sync_for_nodes(cluster: Cluster, planned: FollowPlan, progress: Progress) -> None:
    """Run a first sync before the nodes are created, if they mount a synced path.

    Docker would create a folder in place of a missing file.
    """
    sources = (source for source, _, _ in cluster.project.spec.compose.mounts)
    if not (planned.application and any(map(planned.application.brings, sources))):
        return
    image = guard.image()
    if not Docker().has_image(image["image"]):
        with progress.step(f"build {image['image']}") as report:
            compose.build(image["image"], guard.image_folder(), image["arguments"], report)
    _pair(cluster, planned, progress)
    application_setup.first_sync(cluster, planned.application, progress)
    _end_file_sync(cluster)  # until the records, which its container mounts, have moved to the state directory


def _end_file_sync(cluster: Cluster) -> None:
    SYNCED_MOUNTS.write(cluster.project, None)
    containers.reconcile(cluster)


def _prepare_promotion(whole: Cluster, progress: Progress) -> None:
    """Create every container once: a missing image, folder or port must show today, and not in the emergency."""
    project, runtime = whole.project, whole.runtime
    docker = runtime.containers(project.spec.nodes[0].name)
    adopted_volume.create_missing(whole, *(source for source, _, _ in project.spec.compose.mounts))
    for archive in archives(project.spec.sidecars).values():
        helpers.ensure_folder(docker, node_image(project.spec), archive.repository)
    runtime.check(whole.settings())
    apply(whole, progress)


def _pair(cluster: Cluster, planned: FollowPlan, progress: Progress) -> None:
    records, remote, link = cluster.project.records, planned.remote, link_of(cluster.project.spec)
    assert link
    request: dict[str, object] = {
        "ask": "admit",
        "machine": platform.node(),
        "certificate": channel.own_certificate(records),
    }
    if planned.application:
        request |= {"chosen": planned.application.chosen, "declined": planned.application.record.declined}
    with progress.step(f"let {remote.host} admit this machine") as report:
        admitted = converted(
            remote.ask(request | {"port": planned.site.source.port, "peer_port": link.port}, report), Admission
        )
    peer_files.write(records, PEER_FILES, admitted.files)
    if (before := pairing.read(records)) and before.peer_certificate != admitted.certificate:
        running_services.forget_source(records)
    facts = {"peer_certificate": admitted.certificate, "term": admitted.term, "url": remote.url}
    pairing.update(records, lambda paired: replace(paired, peer=remote.host, is_ended=False, **facts))  # type: ignore[arg-type]
    problems = []

    def answers() -> bool:
        try:
            channel.ask(records, link.peer, {"ask": "hello"})
        except ConnectionFailed as error:
            problems.append(error.message)
            return False
        return True

    with progress.step(f"connect to {link.peer}"):
        try:
            wait_until(answers, deadline=20, pause=0.2, waiting_for=remote.host)
        except DeadlineExceeded as error:
            hint = f"open that port in the firewall of {remote.host}, or choose another with --port; then repeat"
            raise HaopError(f"this machine cannot reach {problems[-1]}", hint=hint) from error
