"""Selects the mounts that are backed up. It reads only the file system, so it also runs without Docker and Compose."""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict

from haop.application import data_mounts, input_files, mount_limits
from haop.application.data_directory import WHOLE
from haop.application.data_mounts import DataMount
from haop.application.declared import ComposeLocation, DeclaredProject, anonymous_name
from haop.application.mount_limits import MountLimits
from haop.application.mount_names import COMPOSE_FOLDER, image_name, is_excluded, unused_entries
from haop.application.nesting import is_in
from haop.application.omissions import Omission
from haop.backup.files.layout import Layout
from haop.backup.files.manifest import Manifest, Mount
from haop.backup.files.records import Selection

EXCLUDED = "excluded"
_OF_HAOP = (Omission.DATABASE_DATA, Omission.BACKUPS, Omission.HAOP_FILES)
_BUILD_CONTEXT = "a build context outside the folder"
# A mount that is left out for any other reason has files that a restore would lack.
_WITHOUT_LOSS = {
    *_OF_HAOP,
    *(Omission.SOCKET, Omission.DATABASE_SOCKET, Omission.SYSTEM_PATH, Omission.IN_MEMORY),
    *(EXCLUDED, _BUILD_CONTEXT),
}
_PROJECT_FILES = (".git", "Dockerfile", "Gemfile", "package.json", "manage.py", "pyproject.toml", "requirements.txt")
DATABASE_IMAGE = re.compile(
    r"(^|/)(redis|valkey|keydb|dragonfly|mysql|mariadb|percona|mongo|postgres|postgis|pgvector|timescale|clickhouse"
    r"|elasticsearch|opensearch|meilisearch|typesense|solr|qdrant|influxdb|couchdb|cassandra|neo4j|rabbitmq|kafka)"
)


def choose(layout: Layout, exclude: Sequence[str], earlier: Selection | None) -> Selection:
    """Return the mounts to back up. `earlier` adds what a stopped service no longer shows."""
    stack, site, limits, users = layout.declared, layout.site, layout.limits, layout.users
    folders, omitted = data_mounts.classify_mounts(stack, site, limits, (), with_folder=layout.has_compose_files)
    # An anonymous volume without a container does not exist yet, and a second name of a mount loses nothing.
    aliases = {
        mount.name for mount in stack.mounts if site.real(mount.source) in {folder.location for folder in folders}
    }
    omitted = {name: why for name, why in omitted.items() if why != Omission.ANONYMOUS and name not in aliases}
    found = [_folder(each, stack, users, earlier) for each in folders]
    inputs, contexts = input_files.find(layout.project) if layout.has_compose_files else ([], [])
    inputs += [each for each in layout.inputs if each not in inputs and layout.has_compose_files]
    found += _single_files(site, inputs, stack, limits, omitted=omitted, users=users)
    for source in (*inputs, *contexts):
        location = site.real(source)
        if os.path.lexists(location) and not any(is_in(location, each.location) for each in found):
            omitted[source] = limits.why_not(location) or _BUILD_CONTEXT
    chosen = tuple(each for each in found if not is_excluded(each.name, exclude))
    omitted |= {name: EXCLUDED for name in omitted if is_excluded(name, exclude)}
    omitted |= {each.name: EXCLUDED for each in found}
    omitted = {name: why for name, why in omitted.items() if all(each.name != name for each in chosen)}
    locations, offered = [each.location for each in chosen], [each.location for each in found]
    services = (*stack.services, *layout.databases)
    unused = unused_entries(exclude, [*(each.name for each in found), *omitted, *map(image_name, services)])
    unsaved = {name: why for name, why in omitted.items() if why not in _WITHOUT_LOSS}
    unsaved |= {name: why for name in (COMPOSE_FOLDER, *inputs) if (why := omitted.get(name)) == Omission.SYSTEM_PATH}
    known = {*limits.system, *offered, *(path for path, why in limits.closed.items() if why in _OF_HAOP)}
    for mount in (each for each in stack.mounts if each.source):
        known |= {site.locate(mount.volume or mount.source), site.real(mount.volume or mount.source)}
    return Selection(
        manifest=Manifest(
            project=asdict(layout.project),
            project_name=stack.project,
            has_compose_files=layout.has_compose_files,
            database=layout.database,
            further_databases=tuple(layout.further_databases),
            data_path=layout.data.path if layout.data else WHOLE,
            user=layout.user,
            group=layout.group,
            mounts=chosen,
            left_out=(*unsaved, *(each for each in exclude if each not in unused)),
        ),
        private=tuple(sorted(limits.private(locations) | mount_limits.paths_inside(offered, locations))),
        private_prefixes=limits.closed_prefixes,
        omitted=omitted,
        unsaved=unsaved,
        services=services,
        known=tuple(sorted(known)),
        closed={path: why for path, why in limits.closed.items() if why in _OF_HAOP},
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
    images = (stack.services[each]["image"] for each in found.services if each in stack.services)
    return any(map(DATABASE_IMAGE.search, images)) and data_mounts.is_written(found.mount.name, stack)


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
