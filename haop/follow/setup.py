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
from haop.cluster import Cluster, adopted_volume
from haop.docker import compose, engine, helpers, volumes
from haop.docker.containers import Containers
from haop.errors import ConnectionFailed, DeadlineExceeded, HaopError, Refused
from haop.file_sync import containers
from haop.file_sync import plan as file_plan
from haop.file_sync.records import SYNCED_MOUNTS
from haop.follow import divergence, files, findings, follower, image_transfer, new_data, stored
from haop.follow.application import copied_folder, running_services
from haop.follow.application import setup as application
from haop.follow.application.setup import SyncOptions
from haop.follow.files import FollowerSite
from haop.follow.offer import Admission, Offer, stamp
from haop.follow.prerequisites import require_guard_service
from haop.follow.remote import Remote
from haop.guard import config as guard
from haop.model import named_folder
from haop.model.config.spec import ClusterSpec, node_image
from haop.model.hint import only_up
from haop.model.server import Role
from haop.model.service import Endpoint
from haop.model.text import size
from haop.operations import desired_configuration, placement, status
from haop.operations.apply import apply
from haop.peer import channel
from haop.peer.settings import PORT, TABLE, link_of
from haop.project import CONFIG, ENV, Edit, identity, load, location, records_of, toml_text
from haop.project.audit import audited
from haop.runtimes.compose import applied_volume, bundle, preflight
from haop.state import directory
from haop.state.core import pairing
from haop.state.core.configuration import ADOPTION
from haop.state.core.pairing import BASE_FILES, PEER_FILES, Pairing, Stage
from haop.state.core.runtimes import NODE_FOLDERS
from haop.state.record import DOT_HAOP, converted
from haop.system.dialogue import Operator
from haop.system.progress import Progress
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_DISK_FACTOR, _DISK_BYTES = 1.1, 2**28  # the data, and room for WAL


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """What `haop follow` will do."""

    remote: Remote
    offer: Offer
    place: FollowerSite
    text: str  # of haop.toml
    is_new: bool  # else the folder has a follower, or a superseded cluster
    keys: Mapping[str, object]  # that it sets under [follow]
    application: file_plan.SyncPlan | None = None
    lines: tuple[str, ...] = ()
    deletes_data: bool = False  # of another database than the source's, although that was not upgraded


def plan(url: str, start: Path, port: int | None, wish: SyncOptions, progress: Progress) -> Plan:
    """Ask the source, and examine this machine; changes nothing.

    Raises:
        Refused: the source cannot be followed, or not from here.
        HostUnreachable: ssh has failed.
    """
    remote, docker = Remote.parse(url), Containers("", None)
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
    spec, source = files.specification(offer.files[CONFIG]), Endpoint(address, port or offer.port or PORT)
    original = AdoptionRecord.parse(offer.files.get(ADOPTION.in_project))
    root = _folder(start.resolve(), spec, original)
    location.require_trusted_place(root)
    if _is_new(root, offer, spec):
        made, is_clone = _new_follower(remote, offer, root, source, wish), True
        adoption = made.place.copy.record if made.place.copy else None
    else:
        made, is_clone = _repetition(remote, offer, root, source, wish)
        adoption = AdoptionRecord.read(root)
    spec = files.specification(made.text)
    with engine.translate_errors("ask Docker for its folder"):
        docker_root = docker.client.info()["DockerRootDir"]
    data = next((each for each in spec.application.volumes.values() if each.startswith("/")), docker_root)
    free = _require_disk(Path(data), offer) if is_clone else None
    if made.keys["files"]:
        if not (adoption and adoption.override):
            raise Refused(f"{root} has no record of the adoption", hint="write it again from the cluster: haop join")
        copied = application.examine(
            remote, offer, root, spec, adoption, adds_mounts=bool(wish.files), progress=progress
        )
        file_plan.require_disk(copied, docker_root, {data: int(offer.bytes * _DISK_FACTOR)} if is_clone else {})
        made = replace(made, application=copied)
    return replace(made, lines=(*_lines(made, free, is_clone=is_clone), *_lines_of_files(made)))


def write_project(chosen: Plan, progress: Progress) -> None:
    """Get the image, and write the files of a new follower."""
    own = Pairing(stage=Stage.FOLLOWER, peer=chosen.remote.host, url=chosen.remote.url)
    if chosen.is_new:
        image = image_transfer.provide_for_nodes(chosen.remote, chosen.offer.image, progress)
        files.write(chosen.offer, chosen.place, files.with_image(chosen.text, image), own)
        base = {name: chosen.offer.files[name] for name in (CONFIG, ENV)}
        stored.write(chosen.place.root / DOT_HAOP, BASE_FILES, base)
    elif not pairing.read(records := records_of(chosen.place.root)):
        pairing.write(records, own)


def run(cluster: Cluster, chosen: Plan, progress: Operator) -> tuple[Cluster, status.Assessment]:
    """Pair the two machines, clone, and copy the files. The caller holds the project's lock.

    Raises:
        HaopError: a step failed; the same command goes on from there.
    """
    with audited(cluster.project, "follow") as outcome:
        outcome.detail = chosen.remote.url
        cluster = cluster.edited(Edit(CONFIG, partial(toml_text.with_table, table=TABLE, values=chosen.keys)))
        cluster = placement.for_up(cluster, progress)
        require_guard_service(cluster)
        if not chosen.application:
            _end_file_sync(cluster)
        if not divergence.has_data(cluster):
            _sync_for_nodes(cluster, chosen, progress)
            _prepare_promotion(Cluster.of(cluster.project.whole), progress)
        _pair(cluster, chosen, progress)
        image = image_transfer.provide_for_nodes(chosen.remote, chosen.offer.image, progress)
        if new_data.is_needed(cluster, chosen.offer):
            pairing.update(cluster.project.records, lambda own: replace(own, stage=Stage.FOLLOWER))
            cluster = new_data.replace_data(cluster.in_its_role(), chosen.offer, image, progress)
        else:
            cluster = cluster.edited(Edit(CONFIG, partial(files.with_image, name=image)))
        cluster, assessment = follower.turn_around(cluster, progress)
        if chosen.application:  # last: the database is protected, however long this takes
            application.first_sync(cluster, chosen.application, progress)
            database_service.create(cluster, progress)
            application.renew_images(cluster.project, progress, chosen.application)
            follower.await_contact(cluster.project, lambda _contact: True)
            assessment = status.observe(cluster)
    return cluster, assessment


def _new_follower(remote: Remote, offer: Offer, root: Path, source: Endpoint, wish: SyncOptions) -> Plan:
    spec, original = (
        files.specification(offer.files[CONFIG]),
        AdoptionRecord.parse(offer.files.get(ADOPTION.in_project)),
    )
    name = f"{spec.name[:22]}-follower" if spec.name in applied_volume.clusters() else spec.name
    if name in applied_volume.clusters():
        raise Refused(f"this machine has a cluster {name} already", hint="run the command in its folder")
    survey, copy = application.wanted(wish, offer, link_of(spec), is_new=True), None
    if original and survey:
        copy = application.expected_folder(original, survey, root, name)
    elif original and original.override and original.done:
        copy = copied_folder.plan(original, root.parent, root.name)
    place, keys = (
        FollowerSite(root=root, name=name, source=source, copy=copy),
        _keys(source, wish.exclude, has_files=bool(survey)),
    )
    text = toml_text.with_table(files.configuration(offer, place), TABLE, keys)
    if survey and copy:
        text = application.with_node_mounts(text, survey, copy)
    _require_empty_volume(Containers("", None), files.specification(text))
    return Plan(remote=remote, offer=offer, place=place, text=text, is_new=True, keys=keys)


def _repetition(remote: Remote, offer: Offer, root: Path, source: Endpoint, wish: SyncOptions) -> tuple[Plan, bool]:
    """The plan for a folder that has a cluster, and whether that is cloned again."""
    project = load(root)
    if not desired_configuration.problem(project):
        project = desired_configuration.read(project).project
    adoption = AdoptionRecord.read(root) if project.spec.follows else None
    if adoption and adoption.override and relocation.has_moved(adoption.override, root):
        raise Refused(f"the application's folder is no longer {adoption.override.project.folder}", hint=only_up())
    link = link_of(project.spec)
    survey = application.wanted(wish, offer, link, is_new=False)
    keys = _keys(source, (*(link.exclude if link else ()), *wish.exclude), has_files=bool(survey))
    is_clone = new_data.is_needed(Cluster.of(project), offer)
    made = Plan(
        remote=remote,
        offer=offer,
        place=FollowerSite(root=root, name=project.spec.name, source=source, copy=None),
        text=toml_text.with_table(project.config, TABLE, keys),
        is_new=False,
        keys=keys,
        deletes_data=is_clone and files.specification(offer.files[CONFIG]).postgres <= project.spec.postgres,
    )
    return made, is_clone


def _keys(source: Endpoint, exclude: tuple[str, ...], *, has_files: bool) -> dict[str, object]:
    """None removes a key."""
    return {"peer": str(source), "files": has_files or None, "exclude": [*dict.fromkeys(exclude)] or None}


def _folder(start: Path, spec: ClusterSpec, original: AdoptionRecord | None) -> Path:
    """That of haop's project: an adopted application has it as a sub-folder."""
    if (start / CONFIG).exists():
        return start
    if original and original.override and (named := named_folder.folder_in(original.override.text)):
        return start / PurePosixPath(named).name
    return start / spec.name if start.is_dir() and any(start.iterdir()) and not (start / DOT_HAOP).is_dir() else start


def _is_new(root: Path, offer: Offer, spec: ClusterSpec) -> bool:
    """Whether the folder has no project, or only a copy of the source's.

    Raises:
        Refused: it has a cluster that takes writes.
    """
    if stamp(root) == offer.stamp:
        raise Refused(f"{root} is the source's own folder", hint="run haop follow on the second machine, in a copy")
    if not (root / CONFIG).exists() and identity.project_folder_of(records_of(root)) != root:
        if taken := [name for name in (".env", "stack") if (root / name).exists() and not (root / DOT_HAOP).is_dir()]:
            raise Refused(f"{root} already has a {taken[0]}", hint="name another folder; haop does not overwrite it")
        return True
    # A command that was killed may not have moved the record to the new home.
    own = pairing.read(records_of(root))
    if not own and directory.is_new(records_of(root)):
        own = pairing.read(root / DOT_HAOP)
    if own and own.stage is not Stage.SOURCE:
        if own.stage in {Stage.PROMOTING, Stage.YIELDED}:
            raise Refused("a hand-over is not complete", hint="see what to do: haop status")
        return False
    with tolerated(f"the cluster in {root} could not be examined", HaopError, ValueError):
        name = files.specification((root / CONFIG).read_text(encoding="utf-8")).name
        one_shot = Containers(name, None).inspect(bundle.APPLY)
        is_elsewhere = one_shot and preflight.project_folder_of(one_shot) != str(root)
        if (
            name == spec.name
            and (is_elsewhere or name not in applied_volume.clusters())
            and not (root / NODE_FOLDERS.in_project).exists()
        ):
            return True
        if not own and _has_only_standbys(Cluster.of(load(root))):  # a follower whose record was damaged
            return False
    hint = "name another folder; or delete its data first: haop down --volumes"
    if own:
        hint = f"if {own.peer} was promoted, let it reach the port under [follow] here: this cluster is then fenced"
    raise Refused(f"{root} has a cluster of its own, which takes writes", hint=hint)


def _has_only_standbys(cluster: Cluster) -> bool:
    roles = {cluster.engine.role_on_disk(node.name) for node in cluster.project.spec.nodes}
    return cluster.project.spec.has_link and roles - {None} == {Role.STANDBY}


def _require_empty_volume(docker: Containers, spec: ClusterSpec) -> None:
    for volume in spec.application.volumes.values():
        is_folder = volume.startswith("/")
        if files.has_files(Path(volume)) if is_folder else volumes.exists(docker.client, volume):
            hint = (
                "move it away"
                if is_folder
                else f"if you do not need it: docker compose down; docker volume rm {volume}"
            )
            raise Refused(f"{volume} exists on this machine, and may have a database", hint=hint)


def _require_disk(path: Path, offer: Offer) -> int | None:
    """The free bytes for the nodes; None if they are unknown."""
    try:
        free = shutil.disk_usage(next(each for each in (path, *path.parents) if each.exists())).free
    except OSError:
        return None
    if free < (needed := int(offer.bytes * _DISK_FACTOR) + _DISK_BYTES):
        raise Refused(
            f"the clone needs {size(needed)}, and {path} has {size(free)} free", hint="make room on that disk"
        )
    return free


def _lines(chosen: Plan, free: int | None, *, is_clone: bool) -> Iterator[str]:
    offer, place, host = chosen.offer, chosen.place, chosen.remote.host
    spec, link = files.specification(chosen.text), link_of(files.specification(chosen.text))
    postgres = files.specification(offer.files[CONFIG]).postgres
    yield f"follow {host} from {place.root}: PostgreSQL {postgres}, {size(offer.bytes)}"
    if chosen.is_new:
        yield f"copy its haop.toml, passwords, CA and image; {spec.nodes[0].name} becomes a standby that serves reads"
    elif chosen.deletes_data:
        yield f"{host} has another database than this machine; if only this one has your data: {findings.ACCEPT_LOSS}"
    elif is_clone:
        yield "clone it again, because it was upgraded; the data here stay until the clone is complete"
    own = None if chosen.is_new else channel.own_certificate(records_of(place.root))
    if offer.follower and offer.follower_certificate != own:
        risk = "; it is not fenced yet: erase it, or it takes writes when it starts" if offer.awaits_divergence else ""
        yield f"its other machine, {offer.follower}, will no longer be admitted{risk}"
    if pairing.stage_of(records_of(place.root)) is Stage.DEMOTED and not is_clone:
        yield "commits that only this machine has are discarded; their WAL is kept"
    yield f"open port {place.source.port} there and {link and link.port} here; each admits only the other machine"
    if chosen.is_new and link and link.port != place.source.port:
        yield f"port {place.source.port} is in use on this machine, so allow {link.port} in its firewall"
    yield f"while this machine is off, {host} keeps up to {offer.wal_limit} of WAL for it; no commit waits for it"
    if free is not None and free < offer.bytes * len(spec.nodes) * _DISK_FACTOR:
        yield f"{size(free)} are free: too little for the {len(spec.nodes)} nodes that run after haop promote"
    if chosen.is_new:
        for archive in archives(spec.sidecars).values():
            yield f"after haop promote, backups go to {archive.repository} on this machine"
    if place.copy:
        yield f"add haop's lines for the service {place.copy.lines.service} to {Path(place.copy.lines.file).name}"


def _lines_of_files(chosen: Plan) -> Iterator[str]:
    if chosen.application:
        yield from file_plan.describe(chosen.application)
        return
    place, spec = chosen.place, files.specification(chosen.text)
    if (theirs := link_of(files.specification(chosen.offer.files[CONFIG]))) and theirs.files:
        yield "end the copy of the application's files; no file is deleted"
    mounted = (source for source, _, _ in spec.compose.mounts) if chosen.is_new else ()
    if others := dict.fromkeys((*(place.copy.other_volumes if place.copy else ()), *mounted)):
        yield f"haop does not copy the application's other volumes and folders: {', '.join(others)}"
    if chosen.offer.application:
        yield "for a copy of the application's files: haop follow --files"


def _sync_for_nodes(cluster: Cluster, chosen: Plan, progress: Progress) -> None:
    """If the nodes mount a part of the copy, that comes first: Docker would create a folder in place of a file."""
    sources = (source for source, _, _ in cluster.project.spec.compose.mounts)
    if not (chosen.application and any(map(chosen.application.brings, sources))):
        return
    image = guard.image()
    if not Containers("", None).has_image(image["image"]):
        with progress.step(f"build {image['image']}") as report:
            compose.build(image["image"], guard.image_folder(), image["arguments"], report)
    _pair(cluster, chosen, progress)
    application.first_sync(cluster, chosen.application, progress)
    _end_file_sync(cluster)  # until the records, which its container mounts, have moved to the home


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


def _pair(cluster: Cluster, chosen: Plan, progress: Progress) -> None:
    records, remote, link = cluster.project.records, chosen.remote, link_of(cluster.project.spec)
    assert link
    request: dict[str, object] = {
        "ask": "admit",
        "machine": platform.node(),
        "certificate": channel.own_certificate(records),
    }
    if chosen.application:
        request |= {"chosen": chosen.application.chosen, "declined": chosen.application.record.declined}
    with progress.step(f"let {remote.host} admit this machine") as report:
        admitted = converted(
            remote.ask(request | {"port": chosen.place.source.port, "peer_port": link.port}, report), Admission
        )
    stored.write(records, PEER_FILES, admitted.files)
    if (before := pairing.read(records)) and before.peer_certificate != admitted.certificate:
        running_services.forget_source(records)
    facts = {"peer_certificate": admitted.certificate, "term": admitted.term, "url": remote.url}
    pairing.update(records, lambda own: replace(own, peer=remote.host, is_ended=False, **facts))  # type: ignore[arg-type]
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
