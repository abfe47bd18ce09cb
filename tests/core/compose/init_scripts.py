"""A stack with init scripts, and Docker's health status of its nodes."""

import gzip

from haop.core.cluster import Cluster
from haop.core.project import load
from haop.system.waiting import wait_until
from tests.core.compose import stacks


def health(cluster: Cluster, node: str) -> tuple[str, str]:
    """Docker's health status, and the output of the last check."""
    found = stacks.inspect(cluster, node)["State"]["Health"]
    return found["Status"], found["Log"][-1]["Output"].strip() if found["Log"] else ""


def await_health(cluster: Cluster, node: str, word: str, output: str) -> None:
    wait_until(
        lambda: health(cluster, node) == (word, output),
        deadline=stacks.SECONDS,
        pause=0.5,
        waiting_for=f"{node} to be {word}: {output}",
    )


def with_scripts(cluster: Cluster, scripts: dict[str, bytes]) -> Cluster:
    (home := cluster.project.root / "initdb.d").mkdir()
    for name, text in scripts.items():
        (home / name).write_bytes(text)
    config = cluster.project.root / "haop.toml"
    config.write_text(config.read_text().replace("# init_scripts =", "init_scripts ="))
    return Cluster.of(load(cluster.project.root))


SCRIPTS = {
    "1.sql": b"CREATE TABLE ran (script text, place text, host text DEFAULT ''); "
    b"INSERT INTO ran VALUES ('sql', current_database())",
    "2.sh": b'set -e\npsql -v ON_ERROR_STOP=1 --username "$POSTGRES_USER" --dbname "$POSTGRES_DB" <<SQL\n'
    b"INSERT INTO ran VALUES ('sh', current_database(), '$(hostname)')\nSQL\n",
    "3.sql.gz": gzip.compress(b"INSERT INTO ran VALUES ('gz', current_database());\n"),
    "README": b"this is no script\n",
}
