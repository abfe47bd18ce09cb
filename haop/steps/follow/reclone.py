"""A follower whose source was upgraded: it is cloned with the new programs, and keeps its data until then."""

from functools import partial
from itertools import repeat
from pathlib import PurePosixPath

from haop.core.cluster import Cluster
from haop.core.operations import other_machine
from haop.core.project import CONFIG, Edit, config_file, data_version, toml_text
from haop.model.config.sidecar import LINK_ADDRESS
from haop.model.settings import FOLLOWER
from haop.steps.follow import divergence, follower, jobs, project_files
from haop.steps.follow.offer import Offer
from haop.system.progress import Progress
from haop.system.waiting import repeat_in_background


def is_needed(cluster: Cluster, offer: Offer) -> bool:
    """Return whether the source has another version or another system identifier than the data here."""
    is_other_version = cluster.project.spec.postgres != other_machine.parse_spec(offer.files[CONFIG]).postgres
    return is_other_version or divergence.is_other_database(cluster, offer.system)


def replace_data(
    cluster: Cluster, offer: Offer, image: str, progress: Progress, check_source: follower.SourceCheck
) -> Cluster:
    """Replace the node's data by a new clone, and return the cluster with the source's version and `image`.

    The node serves reads while the clone is made.
    """
    cluster, _ = follower.prepare(cluster, progress)  # the passwords of the source
    check_source(cluster)
    postgres = other_machine.parse_spec(offer.files[CONFIG]).postgres
    new = cluster.edited(
        Edit(CONFIG, partial(toml_text.with_key, table="cluster", key="postgres", value=postgres)),
        Edit(CONFIG, partial(project_files.with_image, name=image)),
    )
    name, old = new.project.spec.nodes[0].name, cluster.project.spec

    with progress.step(f"clone the source with PostgreSQL {postgres}") as report:

        def show() -> None:
            for work in follower.clone_progress(cluster.project):
                report(work.text)

        cloning = jobs.started(new, name, "copy.sh", "clone", {"HAOP_SLOT": FOLLOWER}, server=LINK_ADDRESS)
        with repeat_in_background(show, repeat(1.0), name="progress of the clone"), cloning as job:
            job.until()
    paths = old.layout
    with progress.step(f"replace the data of {name}"):
        cluster.runtime.stop(name)
        environment = {"HAOP_OLD_DATA": str(PurePosixPath(paths.data).relative_to(paths.mount))}
        with jobs.started(new, name, "copy.sh", "swap", environment) as job:
            job.until()
        data_version.write(new.project)
        config_file.save_edits(new.project)
        cluster.runtime.containers(name).remove(name)
        if operations := cluster.engine.guard_operations:
            operations.forget()
    return new
