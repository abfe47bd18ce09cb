"""`haop follow URL`: make this machine the follower of a cluster. Safe to repeat, also after an upgrade."""

import platform
import shutil
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path, PurePosixPath

from haop import __version__
from haop.adoption import copy as copies
from haop.adoption.record import Record
from haop.backup.config import archives
from haop.cluster import Cluster, adopted_volume
from haop.docker import compose, engine, helpers, lineage, volumes
from haop.docker.containers import Containers
from haop.errors import CommandFailed, ConnectionFailed, DeadlineExceeded, HaopError, Refused
from haop.follow import channel, files, findings, follower, new_data, stored
from haop.follow.config import PORT, link_of
from haop.follow.feature import require_guard_service
from haop.follow.files import Place
from haop.follow.offer import Admission, Image, Offer, stamp
from haop.follow.remote import Remote
from haop.model import named_folder
from haop.model.config.spec import ClusterSpec, node_image
from haop.model.server import Role
from haop.model.service import Endpoint
from haop.model.text import size
from haop.operations import placement, status, wishes
from haop.operations.apply import apply
from haop.project import (
    CONFIG,
    ENV,
    STATE,
    Edit,
    identity,
    load,
    records_of,
    relation,
    toml_text,
)
from haop.project.audit import audited
from haop.project.record_file import converted
from haop.project.records import is_new_home
from haop.project.relation import Relation, Stage
from haop.runtimes.compose import applied_volume, bundle, preflight
from haop.system.progress import Progress
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_DISK_FACTOR, _DISK_BYTES = 1.1, 2**28  # the data, and room for WAL


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """What `haop follow` will do."""

    remote: Remote
    offer: Offer
    place: Place
    text: str  # of haop.toml
    is_new: bool  # else the folder has a follower, or a superseded cluster
    lines: tuple[str, ...] = ()
    deletes_data: bool = False  # of another database than the source's, although that was not upgraded


def plan(url: str, start: Path, port: int | None, progress: Progress) -> Plan:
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
    original = Record.parse(offer.files.get(f"{STATE}/adopt.json"))
    root = _folder(start.resolve(), spec, original)
    if is_new := _is_new(root, offer, spec):
        is_in_place = original and original.override and original.done
        copy = copies.plan(original, root.parent, root.name) if original and is_in_place else None
        name = f"{spec.name[:22]}-follower" if spec.name in applied_volume.clusters() else spec.name
        if name in applied_volume.clusters():
            raise Refused(f"this machine has a cluster {name} already", hint="run the command in its folder")
        place = Place(root=root, name=name, source=source, copy=copy)
        text = files.configuration(offer, place)
        _require_empty_volume(docker, files.specification(text))
        is_clone, deletes_data = True, False
    else:
        project = load(root)
        if not wishes.problem(project):
            project = wishes.read(project).project
        place = Place(root=root, name=project.spec.name, source=source, copy=None)
        text = _with_peer(project.config, source)
        is_clone = new_data.is_needed(Cluster.of(project), offer)
        deletes_data = is_clone and spec.postgres <= project.spec.postgres
    made = Plan(remote=remote, offer=offer, place=place, text=text, is_new=is_new, deletes_data=deletes_data)
    return replace(
        made, lines=tuple(_lines(made, _require_disk(docker, made) if is_clone else None, is_clone=is_clone))
    )


def write_project(chosen: Plan, progress: Progress) -> None:
    """Get the image, and write the files of a new follower."""
    own = Relation(stage=Stage.FOLLOWER, peer=chosen.remote.host, url=chosen.remote.url)
    if chosen.is_new:
        files.write(chosen.offer, chosen.place, files.with_image(chosen.text, _provide_image(chosen, progress)), own)
        base = {name: chosen.offer.files[name] for name in (CONFIG, ENV)}
        stored.write(chosen.place.root / STATE, relation.BASE, base)
    elif not relation.read(records := records_of(chosen.place.root)):
        relation.write(records, own)


def run(cluster: Cluster, chosen: Plan, progress: Progress) -> tuple[Cluster, status.Assessment]:
    """Pair the two machines, and clone. The caller holds the project's lock.

    Raises:
        HaopError: a step failed; the same command goes on from there.
    """
    name = cluster.project.spec.nodes[0].name
    with audited(cluster.project, "follow") as outcome:
        outcome.detail = chosen.remote.url
        cluster = cluster.edited(Edit(CONFIG, partial(_with_peer, source=chosen.place.source)))
        cluster = placement.for_up(cluster, progress)
        require_guard_service(cluster)
        if cluster.engine.role_on_disk(name) is None:
            _prepare_promotion(Cluster.of(cluster.project.whole), progress)
        _pair(cluster, chosen, progress)
        image = _provide_image(chosen, progress)
        if new_data.is_needed(cluster, chosen.offer):
            relation.update(cluster.project.records, lambda own: replace(own, stage=Stage.FOLLOWER))
            cluster = new_data.replace_data(cluster.in_its_role(), chosen.offer, image, progress)
        else:
            cluster = cluster.edited(Edit(CONFIG, partial(files.with_image, name=image)))
        cluster, assessment = follower.turn_around(cluster, progress)
    return cluster, assessment


def _folder(start: Path, spec: ClusterSpec, original: Record | None) -> Path:
    """That of haop's project: an adopted application has it as a sub-folder."""
    if (start / CONFIG).exists():
        return start
    if original and original.override and (named := named_folder.folder_in(original.override.text)):
        return start / PurePosixPath(named).name
    return start / spec.name if start.is_dir() and any(start.iterdir()) and not (start / STATE).is_dir() else start


def _is_new(root: Path, offer: Offer, spec: ClusterSpec) -> bool:
    """Whether the folder has no project, or only a copy of the source's.

    Raises:
        Refused: it has a cluster that takes writes.
    """
    if stamp(root) == offer.stamp:
        raise Refused(f"{root} is the source's own folder", hint="run haop follow on the second machine, in a copy")
    if not (root / CONFIG).exists() and identity.folder_of(records_of(root)) != root:
        if taken := [name for name in (".env", "stack") if (root / name).exists() and not (root / STATE).is_dir()]:
            raise Refused(f"{root} already has a {taken[0]}", hint="name another folder; haop does not overwrite it")
        return True
    # A command that was killed may not have moved the record to the new home.
    own = relation.read(records_of(root))
    if not own and is_new_home(records_of(root)):
        own = relation.read(root / STATE)
    if own and own.stage is not Stage.SOURCE:
        if own.stage in {Stage.PROMOTING, Stage.YIELDED}:
            raise Refused("a hand-over is not complete", hint="see what to do: haop status")
        return False
    with tolerated(f"the cluster in {root} could not be examined", HaopError, ValueError):
        name = files.specification((root / CONFIG).read_text(encoding="utf-8")).name
        one_shot = Containers(name, None).inspect(bundle.APPLY)
        is_elsewhere = one_shot and preflight.origin_of(one_shot) != str(root)
        if (
            name == spec.name
            and (is_elsewhere or name not in applied_volume.clusters())
            and not (root / STATE / "local").exists()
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


def _require_disk(docker: Containers, chosen: Plan) -> int | None:
    """The free bytes for the nodes; None if they are unknown."""
    with engine.translate_errors("ask Docker for its folder"):
        path = Path(docker.client.info()["DockerRootDir"])
    path = next(
        (Path(each) for each in files.specification(chosen.text).application.volumes.values() if each.startswith("/")),
        path,
    )
    try:
        free = shutil.disk_usage(next(each for each in (path, *path.parents) if each.exists())).free
    except OSError:
        return None
    if free < (needed := int(chosen.offer.bytes * _DISK_FACTOR) + _DISK_BYTES):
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
    if relation.stage_of(records_of(place.root)) is Stage.SUPERSEDED and not is_clone:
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
    mounted = (source for source, _, _ in spec.compose.mounts) if chosen.is_new else ()
    if others := dict.fromkeys((*(place.copy.other_volumes if place.copy else ()), *mounted)):
        yield f"haop does not copy the application's other volumes and folders: {', '.join(others)}"


def _provide_image(chosen: Plan, progress: Progress) -> str:
    """The name that the source's image has here. A tag may mean another image on this machine, which keeps it."""
    docker, image = Containers("", None), chosen.offer.image
    own_name = f"haop-follower:{image.id.rpartition(':')[2][:12]}"
    if name := next((each for each in (image.name, own_name) if _is_same(docker, each, image)), None):
        return name
    with progress.step(f"get the image {image.name}") as report:
        for published in image.published[:1]:
            with suppress(CommandFailed):
                compose.pull(published, None, report)
        found = next(
            (each for each in (image.name, *image.published[:1], image.id) if _is_same(docker, each, image)), None
        )
        if not found:
            chosen.remote.fetch_image(image.id, report)
            found = next((each for each in docker.client.images(quiet=True) if _is_same(docker, each, image)), None)
        if not found:
            raise HaopError(f"the image {image.name} has not arrived", hint="repeat the command")
        name = (
            image.name if found == image.name or not ("@" in image.name or docker.has_image(image.name)) else own_name
        )
        if name != found:
            docker.tag(found, name)
    return name


def _is_same(docker: Containers, name: str, image: Image) -> bool:
    """By its layers: the ID of an image depends on the store of its engine."""
    found = lineage.of(docker, name)
    return found is not None and found.layers == image.layers


def _with_peer(text: str, source: Endpoint) -> str:
    return toml_text.with_table(text, "follow", {"peer": str(source)})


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
    request = {"ask": "admit", "machine": platform.node(), "certificate": channel.own_certificate(records)}
    with progress.step(f"let {remote.host} admit this machine") as report:
        admitted = converted(
            remote.ask(request | {"port": chosen.place.source.port, "peer_port": link.port}, report), Admission
        )
    stored.write(records, relation.THEIRS, admitted.files)
    facts = {"peer_certificate": admitted.certificate, "term": admitted.term, "url": remote.url}
    relation.update(records, lambda own: replace(own, peer=remote.host, is_ended=False, **facts))  # type: ignore[arg-type]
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
