"""Selects the mounts that are backed up. It reads only the file system, so it also runs without Docker and Compose."""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict
from typing import Any

from haop.application import data_mounts, input_files, mount_limits
from haop.application.data_directory import WHOLE
from haop.application.data_mounts import SERVICE, DataMount
from haop.application.declared import ComposeLocation, DeclaredProject, anonymous_name
from haop.application.mount_limits import MountLimits, is_in
from haop.application.mount_names import COMPOSE_FOLDER, is_excluded, unused_entries
from haop.application.omissions import WITH_FILES, Omission
from haop.backup.files.layout import Layout
from haop.backup.files.manifest import Manifest, Mount
from haop.backup.files.records import Selection

EXCLUDED = "excluded"
_OF_HAOP = (Omission.DATABASE_DATA, Omission.BACKUPS, Omission.HAOP_FILES)
_WITHOUT_LOSS = {*Omission, EXCLUDED} - WITH_FILES
# The system paths that hold an application's own settings, and not those of any machine.
_CONFIGURATION = re.compile(
    r"/usr/local/|/etc/(?!localtime|timezone|hosts|resolv|passwd|group|machine-id|ssl/certs|pki)"
)
_PROJECT_FILES = (".git", "Dockerfile", "Gemfile", "package.json", "manage.py", "pyproject.toml", "requirements.txt")
_DATABASE_IMAGE = re.compile(
    r"(^|/)(redis|valkey|keydb|dragonfly|mysql|mariadb|percona|mongo|postgres|postgis|pgvector|timescale|clickhouse"
    r"|elasticsearch|opensearch|meilisearch|typesense|solr|qdrant|influxdb|couchdb|cassandra|neo4j|rabbitmq|kafka)"
)


def choose(
    layout: Layout, containers: Sequence[Mapping[str, Any]], exclude: Sequence[str], earlier: Selection | None
) -> Selection:
    """Return the mounts to back up. `earlier` adds what a stopped service no longer shows.

    A mount whose files cannot be backed up is not among the known ones: only `haop up` accepts that.
    """
    stack, site, limits, users = layout.declared, layout.site, layout.limits, layout.users
    others = [each for each in containers if each["Labels"].get(SERVICE) not in layout.databases]
    folders, omitted = data_mounts.classify_mounts(stack, site, limits, others)
    omitted |= dict.fromkeys(layout.anonymous, Omission.ANONYMOUS)
    found = [_folder(each, stack, users, earlier) for each in folders]
    inputs, contexts = input_files.find(layout.project)
    inputs += [each for each in layout.inputs if each not in inputs]
    found += _single_files(site, inputs, stack, limits, omitted=omitted, users=users)
    for source in (*inputs, *contexts):
        location = site.real(source)
        if os.path.lexists(location) and not any(is_in(location, each.location) for each in found):
            omitted[source] = limits.why_not(location) or "a build context outside the folder"
    chosen = tuple(each for each in found if not is_excluded(each.name, exclude))
    omitted |= {each.name: EXCLUDED for each in found}
    omitted = {name: why for name, why in omitted.items() if all(each.name != name for each in chosen)}
    locations, offered = [each.location for each in chosen], [each.location for each in found]
    unused = unused_entries(exclude, [each.name for each in found])
    left_out = [
        name
        for name, why in omitted.items()
        if why in WITH_FILES or name in {*inputs, *contexts} or _CONFIGURATION.match(name)
    ]
    known = {*limits.system, *offered, *(path for path, why in limits.closed.items() if why in _OF_HAOP)}
    for mount in (each for each in stack.mounts if each.source):
        if omitted.get(mount.name, EXCLUDED) in _WITHOUT_LOSS or site.real(mount.source) in offered:
            known |= {site.locate(mount.volume or mount.source), site.real(mount.volume or mount.source)}
    return Selection(
        manifest=Manifest(
            project=asdict(layout.project),
            project_name=stack.project,
            database=layout.database,
            further_databases=tuple(layout.further_databases),
            data_path=layout.data.path if layout.data else WHOLE,
            user=layout.user,
            group=layout.group,
            mounts=chosen,
            left_out=(*left_out, *(each for each in exclude if each not in unused)),
        ),
        private=tuple(sorted(limits.private(locations) | mount_limits.paths_inside(offered, locations))),
        private_prefixes=limits.closed_prefixes,
        omitted=omitted,
        known=tuple(sorted(known)),
        closed={path: why for path, why in limits.closed.items() if why in _OF_HAOP},
        databases=tuple(each.mount.name for each in folders if _is_of_database(each, stack)),
        layout=asdict(layout),
    )


def _folder(
    found: DataMount, stack: DeclaredProject, users: Mapping[str, tuple[int, ...]], earlier: Selection | None
) -> Mount:
    name = found.mount.name
    before = (each.users for each in (earlier.manifest.mounts if earlier else ()) if each.name == name)
    return Mount(
        name=name,
        source=found.leads_to,
        location=found.location,
        is_data=data_mounts.is_written(name, stack) and not (_is_code(found) or _is_of_database(found, stack)),
        targets=tuple(anonymous_name(m.target, m.service) for m in stack.mounts if m.name == name),
        is_external=found.mount.is_external,
        is_private=found.is_private,
        users=tuple(sorted(set[int]().union(*before, *(users.get(each, ()) for each in found.services)))),
    )


def _is_code(found: DataMount) -> bool:
    """Return whether a mount is the Compose folder or a program's source, whose templates are code, too."""
    has_source = found.location.startswith("/") and any(
        os.path.lexists(f"{found.location}/{n}") for n in _PROJECT_FILES
    )
    return found.mount.name == COMPOSE_FOLDER or has_source


def _is_of_database(found: DataMount, stack: DeclaredProject) -> bool:
    images = (stack.services[each]["image"] for each in found.services if each)
    return any(map(_DATABASE_IMAGE.search, images)) and data_mounts.is_written(found.mount.name, stack)


def _single_files(
    site: ComposeLocation,
    inputs: Sequence[str],
    stack: DeclaredProject,
    limits: MountLimits,
    *,
    omitted: Mapping[str, str],
    users: Mapping[str, tuple[int, ...]],
) -> Iterator[Mount]:
    """Yield the mounted files, and Compose's own files outside its folder.

    A file within a folder is listed too, because it must keep its owner if a service runs as that user.
    """
    readers = dict[str, set[int]]()
    for mount in stack.mounts:
        if omitted.get(mount.name) == Omission.SINGLE_FILE or data_mounts.is_file(site.real(mount.source)):
            readers.setdefault(mount.source, set()).update(users.get(mount.service, ()))
    for source in inputs:
        if data_mounts.is_file(location := site.real(source)) and not is_in(location, limits.folder):
            readers.setdefault(source, set())
    for source, ids in readers.items():
        location = site.real(source)
        if omitted.get(source, Omission.SINGLE_FILE) == Omission.SINGLE_FILE and not limits.why_not(location):
            yield Mount(
                name=source,
                source=data_mounts.resolve_links(source, limits.folder),
                location=location,
                is_file=True,
                is_private=data_mounts.is_private(location),
                users=tuple(sorted(ids)),
            )
