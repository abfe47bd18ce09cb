"""After mistakes in a real Django project, the commands that haop prints give the earlier schema and rows."""

import os
import re
import shlex
import subprocess
import sys

import pytest

from haop.backup.changes import names
from haop.clients.postgres.binaries import installation
from tests import support
from tests.backup.support import archived, take_backup, time_between_commits

SETTINGS = """
SECRET_KEY = "test"
INSTALLED_APPS = ["library", "django.contrib.contenttypes", "django.contrib.auth", "django.contrib.sessions"]
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "shop"}}
"""
FIRST_MODELS = """
from django.db import models

class Author(models.Model):
    user = models.OneToOneField("auth.User", models.CASCADE)

class Book(models.Model):
    author = models.ForeignKey(Author, models.CASCADE)
"""
LATER_FIELDS = """
    title = models.CharField(max_length=99, default="", db_index=True)
    price = models.PositiveIntegerField(default=0)
    readers = models.ManyToManyField("auth.User")

class Shelf(models.Model):  # with a later model, a flush gives the content types and permissions other ids
    pass
"""
SIGN_UP = """
import uuid
from django.contrib.auth.models import Permission, User
from library.models import Author

for _ in range({}):
    user = User.objects.create(username=uuid.uuid4().hex)
    user.user_permissions.add(Permission.objects.get(codename="change_book"))
    Author.objects.create(user=user).book_set.create(title=user.username, price=user.id).readers.add(user)
"""


class Site:
    """A Django project on a cluster, and its operator."""

    def __init__(self, cluster, folder):
        self.cluster, self.folder = cluster, folder
        login, endpoint = cluster.accounts.application, cluster.runtime.endpoint("db1")
        self.environment = {
            **os.environ,
            "PGHOST": endpoint.host,
            "PGPORT": str(endpoint.port),
            "PGUSER": login.user,
            "PGPASSWORD": login.password,
            "PGDATABASE": "shop",
            "DJANGO_SETTINGS_MODULE": "settings",
        }

    def run(self, *argv, answer="", folder=None):
        done = subprocess.run(
            argv,
            cwd=folder or self.folder,
            env=self.environment,
            input=answer,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def manage(self, *words):
        return self.run(sys.executable, "-m", "django", *words)

    def client(self, program, *words):
        return self.run(str(installation(self.cluster.project.spec.postgres).bindir / program), *words)

    def sign_up(self, users):
        self.manage("shell", "-c", SIGN_UP.format(users))

    def haop(self, command):
        words = shlex.split(command)[1:]
        if words[0] != "backup":  # an operator is asked
            words.append("--yes")
        printed = self.run(sys.executable, "-m", "haop", *words, folder=self.cluster.project.root)
        print(f"$ {command}\n{printed}")
        return printed

    def state(self):
        """The schema, and the sorted rows. A sequence may skip numbers."""
        schema = self.client("pg_dump", "--schema-only", "--exclude-schema=restored_*").splitlines()
        rows = self.client("pg_dump", "--data-only", "--inserts", "--schema=public").splitlines()
        return (
            [line for line in schema if not re.match(r"\\(un)?restrict ", line)],
            sorted(line for line in rows if line.startswith("INSERT")),
        )


@pytest.fixture(scope="module")
def site():
    with archived("local", more="times = []\naccept_same_disk = true") as cluster, support.folder() as folder:
        site, models = Site(cluster, folder), folder / "library/models.py"
        (folder / "settings.py").write_text(SETTINGS)
        models.parent.mkdir()
        for text in (FIRST_MODELS, FIRST_MODELS + LATER_FIELDS):
            models.write_text(text)
            site.manage("makemigrations", "library")
            site.manage("migrate")
        site.sign_up(5)
        site.client("pg_dump", "--format=custom", "--file=old.dump")
        site.sign_up(30)
        take_backup(cluster)
        yield site


def flush(site):
    site.manage("flush", "--no-input")


def delete_users(site):
    """The ORM's cascade, which is several statements."""
    site.manage("shell", "-c", "from django.contrib.auth.models import User; User.objects.filter(id__gt=3).delete()")


def migrate_zero(site):
    site.manage("migrate", "library", "zero")


def load_an_old_dump(site):
    site.client("pg_restore", "--clean", "--dbname=shop", "old.dump")


def reset(site):
    """As Prisma does."""
    site.client("psql", "-X", "-c", "DROP SCHEMA public CASCADE; CREATE SCHEMA public")
    site.manage("migrate")


def first_commands(listed):
    first_entry, _, _ = listed.partition("\n\n")  # after a reset, a slow migrate may be a second one
    return re.findall(r"(?m)^ +(haop .*)", first_entry)


@pytest.mark.parametrize(
    ("mistake", "kinds"),
    [
        (delete_users, ["undo"]),
        (flush, ["undo"]),
        (migrate_zero, ["table", "undo"]),
        (load_an_old_dump, ["cluster"]),
        (reset, ["cluster"]),
    ],
)
def test_printed_commands_give_the_earlier_schema_and_rows(site, mistake, kinds):
    since = time_between_commits()
    before = site.state()
    names.record(site.cluster)
    mistake(site)
    assert site.state() != before

    listing = f"haop backup changes --since {since.isoformat()}"
    commands = first_commands(site.haop(listing))
    assert first_commands(site.haop(f"{listing} --table library_book")) == commands
    assert [command.replace("restore ", "").split()[1] for command in commands] == kinds
    for command in commands:
        site.haop(command)

    assert site.state() == before
    assert "No migrations to apply" in site.manage("migrate")
    site.sign_up(1)
