"""A drill with an application measures when its pages recover; a missing page stops the drill."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from haop.core.cluster import Cluster
from haop.core.project import load
from haop.drills import history
from tests import support
from tests.conftest import Haop
from tests.django.conftest import TABLE
from tests.django.serving import served


@contextmanager
def with_application(where: Path, pages: str, *, one_host: bool = False, live: str = "/list") -> Iterator[Cluster]:
    """A cluster whose haop.toml names pages of the running Django trial project.

    With `one_host`, the project uses Django's own backend instead of `haop.django`.
    """
    made = support.make_project(where, guard=True)
    with support.running(made):
        support.sql(made, "db1", TABLE, database="shop")
        databases = {"ENGINE": "django.db.backends.postgresql", "OPTIONS": {"target_session_attrs": "any"}}
        databases |= {"HOST": "127.0.0.1", "PORT": str(made.runtime.endpoint("db1").port)}
        settings = {"INSTALLED_APPS": ["tests.django.trial"], "MIDDLEWARE": []}
        without: dict[str, Any] = {"databases": databases, "settings": settings} if one_host else {}
        with served(made, threads=8, live=live, **without) as site:
            with (made.project.root / "haop.toml").open("a") as config:
                config.write(f'\n[web]\nurl = "{site.url}"\n{pages}\n')
            yield Cluster.of(load(made.project.root))


def test_django_pages_recover_with_the_database(folder: Path, haop: Haop) -> None:
    with with_application(folder / "shop", 'read_page = "/"\nwrite_page = "/add"') as shop:
        done = haop("-C", "shop", "drill", "failover", "--yes")
        assert done.code == 0, done.out + done.err
        (file,) = (shop.project.dot_haop / "drills").glob("*.json")
        report = history.load(file)
        seen = report.application
        assert seen
        assert (seen.failed_reads, seen.read_recovery_seconds) == (0, 0.0)
        assert seen.reads > 20
        assert seen.write_recovery_seconds is not None
        assert seen.write_recovery_seconds < 30
        assert seen.summary in report.summary
        for words in ("write pages failed for", "read pages failed for", "failed page requests"):
            assert words in done.out
        shown = haop("-C", "shop", "drill", "show", "last", "--json")
        assert json.loads(shown.out)["application"]["writes"] == seen.writes
