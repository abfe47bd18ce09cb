"""The decisions of the offsite drill, and its comparison of a listing with real files."""

import os
import time
from xml.etree import ElementTree as ET

import pytest

from haop.backup.files.manifest import CONFIGURATION, Manifest, Mount
from haop.backup.records import OffsiteDrill
from haop.model.application_report import Image
from haop.restore.drill import database, files, schedule, summary
from haop.restore.drill.files_worker import Compare, Comparison
from haop.restore.drill.production import Relation
from haop.restore.drill.records import OffsiteReport

HOUR, MONTH = 3600, 30 * 86400


@pytest.mark.parametrize(
    ("store", "failures", "age", "is_due"),
    [
        ("same", 0, MONTH - 1, False),
        ("same", 0, MONTH, True),
        ("other", 0, 1, True),
        ("same", 0, -1, True),
        ("same", 1, HOUR - 1, False),
        ("same", 1, HOUR, True),
        ("same", 3, 15 * HOUR, False),
        ("same", 1000, MONTH, True),
    ],
)
def test_drill_is_due_for_another_store_after_its_interval_and_ever_later_after_failures(store, failures, age, is_due):
    last = OffsiteDrill(id="1", at=0, store=store, is_restored=True, failures=failures)
    assert schedule.is_due(last, "same", MONTH, age) is is_due


def test_copy_needs_only_the_tables_that_production_had_throughout():
    names = {
        (1, 0): "shop",
        (1, 2): "orders",
        (1, 3): "dropped",
        (1, 4): "created",
        (5, 0): "other",
        (5, 6): "its table",
    }
    catalog = {key: Relation(name) for key, name in names.items()}
    before, after = ({key: each for key, each in catalog.items() if key != gone} for gone in ((1, 4), (1, 3)))
    assert [*database.missing_relations(before, after, frozenset({(1, 0)}))] == [
        "the restored copy lacks orders, other"
    ]


@pytest.mark.parametrize(
    ("image", "configuration", "text", "expected"),
    [
        ("sha256:1", "a", "services: {app: {image: docker.io/library/shop:1}}", None),
        ("sha256:1", "a", "services: {app: {image: 'shop:${TAG}'}}", None),
        ("sha256:2", "a", "", "app runs another image"),
        ("sha256:1", "b", "", "app runs with other Compose files"),
        ("sha256:1", "a", "services: {app: {image: 'shop:2'}}", "give app the image shop:2, and it runs shop:1"),
        ("sha256:1", "a", None, "lacks the Compose files /srv/current/compose.yaml"),
    ],
)
def test_snapshot_must_have_the_compose_files_and_images_that_run(image, configuration, text, expected):
    manifest = Manifest(
        project={"folder": "/srv/current"},
        project_name="shop",
        database="db",
        user=0,
        group=0,
        mounts=(Mount(name=".", source=".", location="/srv/release"),),
        images={"app": Image(name="shop:1", id="sha256:1", fingerprint="", published=())},
        configurations={"app": "a"},
    )
    labels = {
        "com.docker.compose.service": "app",
        "com.docker.compose.project.config_files": "/srv/current/compose.yaml",
        CONFIGURATION: configuration,
    }
    texts = {} if text is None else {"/files/host/srv/release/compose.yaml": text}
    running = [{"Labels": labels, "ImageID": image, "Created": 0}]
    found = [*files.other_deployment(running, manifest, files.compose_paths(running, manifest), texts)]
    assert [expected in each for each in found] == ([True] if expected else [])


def test_comparison_tells_missing_and_different_files_from_later_ones(tmp_path):
    top, restored = tmp_path / "uploads", tmp_path / "restored"
    odd = os.fsdecode(b"se\xf1or")
    for name in ("a/same", "a/longer", "a/other", "a/lost", "lost/too", "cache/x", "private/y", "debug.log", odd):
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text("1")
    (top / "nothing").mkdir()
    began = (top / "nothing").stat().st_ctime + 0.01
    time.sleep(0.05)
    (top / "a/new").write_text("1")
    job = Compare(
        snapshot="1",
        began=began,
        mounts=(str(top),),
        skipped=(f"{top}/private",),
        excluded=((str(top), "cache"), (str(top), "*.log")),
        in_use=(),
        compose_files=(),
        others=(),
    )
    comparison = Comparison(job)
    listing = {"": None, "/a": None, "/a/deleted": 1, "/a/longer": 2, "/a/other": 1, "/a/same": 1, "/se\ufffdor": 1}
    for name, size in listing.items():
        comparison.visit({"path": f"{top}{name}", "type": "file" if size else "dir", "size": size})
    for path in comparison.finish():
        restored.write_text("2" if path.endswith("other") else "1")
        comparison.compare_content(path, restored)

    found = comparison.result
    named = [sorted(os.path.relpath(path, top) for path in each.first) for each in (found.missing, found.different)]
    assert named == [["a/lost", "lost"], ["a/longer", "a/other"]]
    assert (found.newer.first, found.files, found.sampled, found.emptied) == ([f"{top}/a/new"], 5, 1, {})


def test_names_stay_text_in_every_format():
    problem = "the snapshot lacks <script>\x1b[2J"
    report = OffsiteReport(
        id="1", at="2026-01-31T12:00:00+00:00", cluster="shop", store="s3://b", operator="ana", verdict="missed"
    )
    report.problems = report.lacks = (problem,)
    for write in summary.WRITERS.values():
        assert "the snapshot lacks" in (text := write(report))
        assert ("<script>" in text, "\x1b" in text) == (False, False)
    assert ET.fromstring(summary.junit(report)).find("*/*/failure") is not None  # noqa: S314 - haop has just written it
