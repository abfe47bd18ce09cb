"""A follower whose source was upgraded: it is cloned with the new programs, and keeps its data until then."""

from itertools import repeat
from pathlib import PurePosixPath

from haop.cluster import Cluster
from haop.follow import divergence, files, follower, jobs
from haop.follow.offer import Offer
from haop.model.config.sidecar import LINK_ADDRESS
from haop.model.settings import FOLLOWER
from haop.project import CONFIG, config_file, load, toml_text, with_document
from haop.system.progress import Progress
from haop.system.waiting import meanwhile


def is_needed(cluster: Cluster, offer: Offer) -> bool:
    """Whether the source has another version or another system identifier than the data here."""
    is_other_version = cluster.project.spec.postgres != files.specification(offer.files[CONFIG]).postgres
    return is_other_version or divergence.is_other_database(cluster, offer.system)


def replace_data(cluster: Cluster, offer: Offer, text: str, progress: Progress) -> Cluster:
    """Clone beside the node, which serves reads meanwhile. `text` is a `haop.toml` that names the new image."""
    before, root = config_file.read(cluster.project), cluster.project.root
    cluster, _ = follower.prepare(cluster, progress)  # the passwords of the source
    postgres, image = files.specification(offer.files[CONFIG]).postgres, files.specification(text).compose.image
    text = toml_text.with_key(config_file.read(cluster.project), "cluster", "postgres", postgres)
    text = toml_text.with_key(text, "compose", "image", image) if image else text
    new = Cluster.of(with_document(cluster.project, toml_text.parse(text)))
    name, old = new.project.spec.nodes[0].name, files.specification(before)

    with progress.step(f"clone the source with PostgreSQL {postgres}") as report:

        def show() -> None:
            for work in follower.cloning(cluster.project):
                report(work.text)

        cloning = jobs.started(new, name, "copy.sh", "clone", {"HAOP_SLOT": FOLLOWER}, server=LINK_ADDRESS)
        with meanwhile(show, repeat(1.0), name="progress of the clone"), cloning as job:
            job.until()
    paths = old.layout
    with progress.step(f"replace the data of {name}"):
        cluster.runtime.stop(name)
        environment = {"HAOP_OLD_DATA": str(PurePosixPath(paths.data).relative_to(paths.mount))}
        with jobs.started(new, name, "copy.sh", "swap", environment) as job:
            job.until()
        config_file.write(cluster.project, text)
        cluster.runtime.containers(name).remove(name)
        if operations := cluster.engine.guard_operations:
            operations.forget()
    return Cluster.of(load(root))
