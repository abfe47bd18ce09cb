import uuid

import pytest

from tests import support
from tests.backup.support import archived, take_backup
from tests.conftest import MAJORS, require
from tests.restore.rows.support import Database


@pytest.fixture(scope="module", params=MAJORS, ids="pg{}".format)
def shared(runtime, request):
    with archived(runtime, postgres=require(request.param, runtime)) as cluster:
        support.sql(cluster, "db1", "CREATE ROLE clerk; CREATE ROLE guest")
        take_backup(cluster)
        yield cluster


@pytest.fixture
def shop(shared):
    """The application's database, with an empty schema `public`."""
    database = Database(shared, "shop", "shop")
    database.sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public AUTHORIZATION shop")
    return database


@pytest.fixture
def books(shared):
    """A new database of a role that cannot log in, so that the superuser runs the file."""
    name = f"books {uuid.uuid4().hex[:8]}"
    support.sql(shared, "db1", f'CREATE DATABASE "{name}" OWNER clerk')
    return Database(shared, name, "clerk")
