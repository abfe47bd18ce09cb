"""Up to when `haop status` and `haop list` say that the database can be restored."""

from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from haop.backup.feature import FEATURE
from haop.backup.limits import restorable
from haop.backup.repository import parse_health
from haop.backup.store import recovery_file
from haop.core.project import load_folder
from haop.model.restore_limits import Reach
from tests import support

NOW = datetime.fromtimestamp(1000, UTC)
FIRST, SECOND = "19700101T000100Z", "19700101T000500Z"
HERE = f"current 990;restorable {SECOND}"


def limits(*reports, has_store=True):
    found = restorable([parse_health(each.split(";")) for each in reports], NOW, has_store=has_store)
    return tuple(
        each and (each.until.timestamp() if each.until else each.reach) for each in (found.here, found.offsite)
    )


@pytest.mark.parametrize(
    ("report", "expected"),
    [
        pytest.param(f"{HERE};copied 950;elsewhere {FIRST}", (990, 950), id="both work"),
        pytest.param(f"{HERE};copied 999;elsewhere {FIRST}", (990, 990), id="uploads go on, and no WAL arrives"),
        pytest.param(f"{HERE};copied 950", (990, Reach.NOTHING), id="the store has only WAL"),
        pytest.param(f"restorable {SECOND}", (300, Reach.NOTHING), id="right after the first backup"),
        pytest.param("current 990;restorable ", (Reach.NOTHING, Reach.NOTHING), id="before the first backup"),
        pytest.param(
            f"current 990;restorable ;unreached yes;copied 950;elsewhere {FIRST}", (Reach.GAP, Reach.GAP), id="gap"
        ),
        pytest.param(
            f"{HERE};gap 200 {FIRST} 0/1 150;copied 950;elsewhere {FIRST}",
            (990, Reach.GAP),
            id="the backup after the gap is not uploaded",
        ),
        pytest.param(f"{HERE};gap 200 {FIRST} 0/1 150;copied 950;elsewhere {SECOND}", (990, 950), id="gap is over"),
        pytest.param(
            f"current 5000;restorable {SECOND};copied 5000;elsewhere {FIRST}",
            (Reach.UNKNOWN, Reach.UNKNOWN),
            id="the clock was set back",
        ),
        pytest.param(
            f"current 1000.999;restorable {SECOND};copied 1000.999;elsewhere {SECOND}",
            (1000, 1000),
            id="BusyBox rounds its time up",
        ),
        pytest.param(f"{HERE};conflict another cluster", (Reach.UNKNOWN, Reach.UNKNOWN), id="second writer"),
    ],
)
def test_a_time_is_named_only_if_a_backup_reaches_it(report, expected):
    assert limits(report) == expected


def test_limit_is_unknown_without_a_running_service():
    assert limits(has_store=False) == (Reach.UNKNOWN, None)


def test_the_later_of_two_repositories_counts():
    assert limits("current 995;restorable ", f"current 500;restorable {FIRST}", HERE, has_store=False) == (990, None)


def test_uploads_to_the_former_store_do_not_count_for_the_new_one(tmp_path):
    root = support.make_project(tmp_path / "shop").project.root
    config, answers = (
        (root / "haop.toml").read_text(),
        {"backup": f"{HERE};copied 950;elsewhere {FIRST}".replace(";", "\n")},
    )
    with (root / ".env").open("a") as env:
        env.write("OFFSITE_KEY_ID=id\nOFFSITE_KEY=key\nOFFSITE_PASSWORD=password\n")

    def with_store(url):
        (root / "haop.toml").write_text(f'{config}\n[backup]\nrepository = "/mnt/b"\n[offsite]\nstore = "{url}"\n')
        return SimpleNamespace(project=load_folder(root), backup_answers=answers)

    recovery_file.update((cluster := with_store("s3://bucket/old")).project)

    assert FEATURE.restorable(cluster).offsite.reach is Reach.POINT_IN_TIME
    assert FEATURE.restorable(with_store("s3://bucket/new")).offsite.reach is Reach.UNKNOWN
