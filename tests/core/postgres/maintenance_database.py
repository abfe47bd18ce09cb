"""Copies and renames the database that haop connects to."""

from haop.core.operations import status
from haop.model.finding import Severity
from haop.system.waiting import wait_until
from tests import support
from tests.releases.versions import baseline_findings

OWN = "haop_maintenance"


def sql(cluster, statement, database=OWN):
    return support.sql(cluster, support.primary_of(cluster), statement, database=database)


def await_health(cluster):
    def is_healthy():
        found = {each.code for each in status.observe(cluster).findings if each.severity is not Severity.INFO}
        print(found)
        return found == baseline_findings(cluster.project.root)

    wait_until(is_healthy, deadline=60, pause=0.5, waiting_for="a healthy cluster")


def copy_and_rename(cluster, name):
    other = "template1" if name == "postgres" else "postgres"
    sql(cluster, f"CREATE DATABASE copied TEMPLATE {name}", other)
    sql(cluster, "DROP DATABASE copied", other)
    sql(cluster, f"ALTER DATABASE {name} RENAME TO renamed", other)
    sql(cluster, f"ALTER DATABASE renamed RENAME TO {name}", other)
