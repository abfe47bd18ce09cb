"""The image of the nodes must have the major version that haop.toml names."""

import pytest

from haop.core.cluster import Cluster
from haop.core.project import load_folder
from haop.core.state.records.configuration import DATA_VERSION
from haop.model.service import State
from haop.system.waiting import wait_until
from tests import support
from tests.cli.refusals import edit
from tests.conftest import require_compose
from tests.core.compose import stacks


def declare(cluster, postgres, image):
    config = cluster.project.root / "haop.toml"
    edit(config, "^postgres = .*", f"postgres = {postgres}")
    edit(config, '^(# )?image = "postgres:.*', f'image = "{image}"')
    return Cluster.of(load_folder(cluster.project.root))


@pytest.mark.parametrize("deployment", ["compose", "hosts"])
@pytest.mark.ci
def test_up_refuses_an_image_of_another_major_version(folder, haop, deployment):
    require_compose()
    shop = declare(support.make_project(folder / "shop", runtime=deployment, postgres=18), 18, "postgres:17")
    try:
        done = haop("-C", "shop", "up")
        assert done.code == 2, done.err
        assert "the image postgres:17 has PostgreSQL 17; haop.toml says postgres = 18" in done.err
        assert stacks.leftovers(shop.project.spec.name) == []
    finally:
        if stacks.leftovers(shop.project.spec.name):
            support.destroy(shop)


def test_the_node_script_initialises_nothing_with_another_major_version(folder):
    """As with `docker compose up`, without haop."""
    shop = declare(support.make_project(folder / "shop", runtime="compose", postgres=18), 18, "postgres:17")
    stacks.render_files(shop)
    with stacks.cleaned_up(shop):
        stacks.compose(shop, "up", "--detach", "db1")
        refusal = "refuse: the programs are of PostgreSQL 17; haop.toml says 18"
        wait_until(lambda: refusal in support.streaming(shop).last_decision("db1"), deadline=60, waiting_for=refusal)
        shop.runtime.stop("db1")
        assert shop.runtime.state("db1").state is State.ABSENT


def test_a_cluster_that_was_created_with_another_major_version_keeps_its_data(folder, haop):
    declared, actual = 18, 17
    shop = support.make_project(folder / "shop", runtime="compose", postgres=actual)
    with support.running(shop):
        support.sql(shop, "db1", "CREATE TABLE kept AS SELECT 42 AS answer")
        assert haop("-C", "shop", "down").code == 0
        places = {17: "pgdata", 18: "18/docker"}
        for node in ("db1", "db2"):  # an earlier haop without this check put the data there
            stacks.docker(
                "run",
                "--rm",
                "--volume",
                f"{shop.project.spec.name}_{node}:/volume",
                "--workdir",
                "/volume",
                "--entrypoint",
                "sh",
                "postgres:18",
                "-ec",
                f"mkdir -p 18; mv {places[actual]} {places[declared]}; echo note >{places[declared]}.note",
            )
        shop.project.applied.unlink()  # that haop kept neither of these
        DATA_VERSION.path(shop.project).unlink()
        declare(shop, declared, f"postgres:{actual}")
        for command in (["up"], ["restart", "--yes"], ["rebuild", "db2", "--yes"], ["switchover", "--yes"]):
            done = haop("-C", "shop", *command)
            assert (done.code, f"set postgres = {actual} in haop.toml" in done.err) == (2, True), done.err
        assert haop("-C", "shop", "down").code == 0
        corrected = declare(shop, actual, f"postgres:{actual}")
        done = haop("-C", "shop", "up")
        assert done.code == 0, done.err
        for node in ("db1", "db2"):
            assert support.sql(shop, node, "SELECT answer FROM kept") == [(42,)]
            assert support.run_shell_on_node(corrected, node, 'cat "$PGDATA.note"') == "note\n", (
                "fence markers move, too"
            )

        upgraded = declare(shop, declared, f"postgres:{declared}")
        while_running = haop("-C", "shop", "up", "--yes")
        assert haop("-C", "shop", "down").code == 0
        after_down = haop("-C", "shop", "up", "--yes")
        states = [upgraded.runtime.state(node).state for node in ("db1", "db2")]
        declare(shop, actual, f"postgres:{actual}")
        for done in (while_running, after_down):
            assert (done.code, f"has data of PostgreSQL {actual}" in done.err) == (2, True), done.err
        assert states == [State.STOPPED] * 2, "status must not say that they have no data"
