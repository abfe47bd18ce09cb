"""Django's own tests of several databases, transactions, sessions and migrations pass with the kit's backend, too."""

import os
import re
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from pathlib import Path

import django
import pytest

from haop.cluster import Cluster
from tests import support
from tests.django.serving import REPOSITORY, urls

KIT, DJANGO = "haop.django.postgresql", "django.db.backends.postgresql"
# These need an ICU collation, which the servers may lack; then they fail with either backend.
NEED_ICU = {
    f"{name} (migrations.test_operations.OperationTests.{name})"
    for name in ("test_alter_field_pk_fk_db_collation", "test_create_fk_models_to_pk_field_db_collation")
}
LABELS = ("multiple_database", "transactions", "sessions_tests", "migrations")
SETTINGS = """
import haop.django
database = haop.django.databases(TEST={{}}, CONN_MAX_AGE=0)["default"] | {{"ENGINE": "{engine}"}}
DATABASES = {{"default": database, "other": {{**database, "NAME": "other"}}}}
SECRET_KEY = "of the tests"
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
USE_TZ = False
"""


@pytest.fixture(scope="module")
def source() -> Iterator[Path]:
    """Django's test suite, which only its source distribution contains."""
    with support.folder() as folder:
        version = f"django=={django.get_version()}"
        argv = ("-m", "pip", "download", "--quiet", "--no-deps", "--no-binary", ":all:", "--dest", str(folder), version)
        subprocess.run((sys.executable, *argv), check=True, capture_output=True, timeout=240)
        (archive,) = folder.glob("*.tar.gz")
        with tarfile.open(archive) as file:
            file.extractall(folder, filter="data")
        (top,) = (path for path in folder.iterdir() if path.is_dir())
        yield top / "tests"


def failures(source: Path, cluster: Cluster, engine: str) -> tuple[int, set[str]]:
    """The number of tests that ran, and the names of those that failed."""
    name = engine.rpartition(".")[0].replace(".", "_")
    (source / f"{name}.py").write_text(SETTINGS.format(engine=engine))
    environment = {**os.environ, **urls(cluster), "PYTHONPATH": str(REPOSITORY)}
    done = subprocess.run(
        (sys.executable, "runtests.py", f"--settings={name}", "--parallel=1", *LABELS),
        cwd=source,
        env=environment,
        capture_output=True,
        text=True,
        timeout=1200,
        check=False,
    )
    ran = re.search(r"^Ran (\d+) tests", done.stderr, re.MULTILINE)
    assert ran, done.stderr[-3000:]
    return int(ran[1]), set(re.findall(r"^(?:FAIL|ERROR): (.+)$", done.stderr, re.MULTILINE))


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("engine", [KIT, DJANGO])
@pytest.mark.slow
def test_django_test_suite_passes_with_either_backend(plain: Cluster, source: Path, engine: str) -> None:
    support.sql(
        plain, support.primary_of(plain), "ALTER ROLE shop CREATEDB; GRANT CONNECT ON DATABASE postgres TO shop"
    )
    ran, failed = failures(source, plain, engine)
    assert ran > 1500
    assert failed <= NEED_ICU
