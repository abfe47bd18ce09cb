"""The decisions that keep an adopted service working: spare ports, lost markers, memory, and the busiest client."""

from dataclasses import replace

import pytest
import yaml

from haop.application import markers, override_file, override_text
from haop.cli.output import adopt as results
from haop.clients.docker.engine import address_pool_hint
from haop.core.cluster import busy_clients
from haop.core.operations.init import write_project
from haop.core.project import CONFIG, load, toml_text
from haop.core.runtimes.compose import preflight, spare_ports
from haop.errors import HaopError, Refused
from haop.steps.adoption import memory, plan
from haop.steps.adoption.options import AdoptOptions
from haop.steps.file_sync import compose_files
from tests.unit.samples.adoption import NAME, adoption
from tests.unit.samples.old_container import OLD, SERVER
from tests.unit.samples.override import ON_ONE_MACHINE_BY_0_3, rendered, spec, written

USER = "services:\n  db:\n    image: postgres:17\n    volumes:\n    - data:/data\nvolumes:\n  data: null\n"
MB = 2**20


def formatted(text):
    """As yq writes it: without comments."""
    return yaml.safe_dump_all(yaml.safe_load_all(text), sort_keys=False)


@pytest.mark.parametrize("published", [{}, {5432: ("127.0.0.1", 5432)}])
def test_nodes_leave_the_usual_ports_to_the_service(published):
    ports = plan._node_ports(replace(OLD, published=published), SERVER, AdoptOptions(), in_place=True)
    assert min(ports) >= spare_ports.FIRST_PORT


def test_a_spare_port_lasts_until_the_node_gets_another_port(folder):
    project = write_project(folder / NAME, plan.project_files(adoption()))
    spare_ports.assign(project, "db1", {26532})
    spare_ports.assign(project, "db2", ())
    ports = {spare_ports.port_of(project, name) for name in ("db1", "db2")}
    assert (len(ports), ports & {15433, 15434}, spare_ports.port_of(project, "db1") == 26532) == (2, set(), False)

    file = project.root / CONFIG
    file.write_text(toml_text.with_key(file.read_text(), "endpoint", "port", 15434))  # the service has taken it
    file.write_text(toml_text.with_node_key(file.read_text(), "db1", "port", 15000))
    assert spare_ports.port_of(load(project.root), "db1") == 15000


@pytest.mark.parametrize("text", [rendered(), ON_ONE_MACHINE_BY_0_3], ids=["today", "0.3.0"])
@pytest.mark.parametrize("own", ["", USER], ids=["own file", "further document"])
def test_an_override_without_comments_is_found_and_removed(tmp_path, text, own):
    override = written(tmp_path, content := formatted(f"{own}---\n{text}"))
    assert "#" not in content
    assert yaml.safe_load(override_file.read(override)) == yaml.safe_load(text)
    assert compose_files.content_hash(content.encode()) == compose_files.content_hash(own.encode())
    override_file.write(replace(override, text=override_text.as_further_document(rendered())))
    assert len([*yaml.safe_load_all((tmp_path / override.file).read_text())]) == 1 + bool(own)

    override_file.remove(written(tmp_path, content))
    assert [file.read_text() for file in tmp_path.iterdir()] == ([own] if own else [])


@pytest.mark.parametrize(
    "mine",
    [{"services": {"web": {"image": "web"}}}, {"volumes": {"uploads": None}}, {"name": "shop"}],
    ids=["service", "volume", "name"],
)
def test_an_override_without_comments_among_the_users_keys_is_neither_removed_nor_doubled(tmp_path, mine):
    document = yaml.safe_load(rendered())
    for key, value in mine.items():
        document[key] = {**document[key], **value} if key in document else value
    override = written(tmp_path, content := yaml.safe_dump(document))
    assert markers.restored(content.encode()) == content.encode()
    with pytest.raises(Refused, match="cannot tell its override"):
        override_file.write(replace(override, text=rendered(), copy=str(tmp_path / "copy")))
    override_file.remove(override)
    assert (tmp_path / override.file).read_text() == content


def test_an_older_override_gets_the_labels_and_the_advice_for_a_clone():
    text = override_text.for_cluster(ON_ONE_MACHINE_BY_0_3, spec(), None)
    older = text.replace(', autoheal: "False"', "").replace('autoheal: "False", ', "")
    assert "autoheal" not in older
    labels = yaml.safe_load(override_text.for_cluster(older, spec(), None))["services"]["db"]["labels"]
    assert (labels["autoheal"], labels["wud.watch"]) == ("False", "false")
    assert "In a clone" in text.partition("services:")[0]


@pytest.mark.parametrize(
    ("buffers", "nodes", "expected"), [(None, 2, "280 MB"), ("1GB", 2, "1170 MB"), ("16384", 3, "450 MB")]
)
def test_the_plan_states_the_added_memory_and_names_protect(buffers, nodes, expected):
    made = adoption(server=replace(SERVER, settings={"shared_buffers": buffers} if buffers else {}))
    more = (replace(made.spec.nodes[1], name="db3", port=15435),) * (nodes - 2)
    made = replace(made, spec=replace(made.spec, nodes=(*made.spec.nodes, *more)))
    for shown in (results.planned(made, None), results.short_plan(made, None, "haop", NAME)):
        assert f"it adds about {expected} of memory; for backups and alerts alone: haop protect" in shown.text


@pytest.mark.parametrize(("free", "warns"), [(None, False), (2000 * MB, False), (300 * MB, True), (0, True)])
def test_the_plan_warns_of_too_little_memory(free, warns):
    hints = [each.hint for each in memory.warnings(adoption().spec, free, "db")]
    assert [hint.endswith("haop protect db") for hint in hints] == [True] * warns


@pytest.mark.parametrize(
    "answer",
    [
        "could not find an available, non-overlapping IPv4 address pool among the defaults to assign to the network",
        "all predefined address pools have been fully subnetted",
    ],
)
def test_a_lack_of_address_pools_has_a_remedy(answer):
    explained = preflight.explain_error(HaopError("docker compose failed", output=answer), ())
    assert explained.hint == address_pool_hint(answer)
    assert "docker network prune" in explained.hint


def test_only_incoming_connections_of_other_containers_are_counted():
    rows = [
        "00000000:1538 00000000:0000 0A",
        *["020012AC:1538 030012AC:9C40 01"] * 2,
        "020012AC:1538 040012AC:9C41 06",  # closed
        "020012AC:9C42 050012AC:1538 01",  # to a node
        "0100007F:1538 0100007F:9C43 01",
    ]
    table = "sl local_address rem_address st\n" + "".join(f"{at}: {row} 0\n" for at, row in enumerate(rows))
    assert busy_clients.clients(table) == {"172.18.0.3": 2}
