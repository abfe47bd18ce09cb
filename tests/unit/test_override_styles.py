"""Every edit of the override, and every question about it, works in the styles of formatters and people."""

import re
import sys

import pytest
import yaml

from haop.application import markers, override_file, override_text
from haop.errors import Refused
from haop.model.named_folder import folder_in
from haop.system.programs import run
from tests.unit.samples.override import ON_ONE_MACHINE_BY_0_3, OVER_HOSTS_BY_0_3, rendered, spec


class Reset:
    """Compose's `!reset null`."""


class Loader(getattr(yaml, "CSafeLoader", yaml.SafeLoader)):
    pass


class Dumper(yaml.SafeDumper):
    pass


RESET = Reset()
Loader.add_constructor("!reset", lambda *_: RESET)
Loader.add_constructor("!override", lambda loader, node: loader.construct_sequence(node))
Dumper.add_representer(Reset, lambda dumper, _: dumper.represent_scalar("!reset", "null"))


def load(text):
    return Loader(text.replace("\t", " ")).get_single_data()


def long_syntax(data):
    """Gives each section the other form that Compose accepts."""
    service = data["services"]["db"]
    for key in ("labels", "environment"):
        if isinstance(service[key], dict):
            service[key] = [f"{name}={value}" for name, value in service[key].items()]
        service[key].sort()
    for key in {"networks", "x-haop-networks"} & {*service}:
        service[key] = dict.fromkeys(service[key])
    service["volumes"] = [
        dict(zip(("source", "target", "mode"), each.split(":"), strict=False)) if isinstance(each, str) else each
        for each in service["volumes"]
    ]
    return data


def meaning(text):
    data = long_syntax(load(text))
    return {key: value for key, value in data.items() if key != "x-mine"} | {"services": data["services"]["db"]}


def dumped(change=dict, **options):
    return lambda text: f"{markers.BEGIN}\n{yaml.dump(change(load(text)), Dumper=Dumper, **options)}{markers.END}\n"


def labels_from_anchor(use):
    def style(text):
        labels = re.search(r"labels: (\{.*\})", text)[1]
        return text.replace(labels, use).replace("services:", f"x-mine: &mine {labels}\nservices:")

    return style


STYLES = {
    "single quotes": lambda text: text.replace('"', "'"),
    "no quotes": lambda text: re.sub(r'"(?!false)([a-z][\w /:.-]*)"', r"\1", text),
    "windows": lambda text: "\ufeff" + text.replace("\n", "\r\n"),
    "indented": lambda text: re.sub(r"(?m)^ +", r"\g<0>\g<0>", text).replace(markers.END, f"    {markers.END}"),
    "tabs and trailing spaces": lambda text: text.replace(": ", ":\t").replace("\n", " \n"),
    "comments": lambda text: re.sub(r"(?m)^[^#\n]+$", r"\g<0> # mine, it's año: [1],", text),
    "a line for each item": lambda text: re.sub(r'(?<=[\w"]), (?=["hiHcse]\S)(?!and)', ", # mine\n        ", text),
    "block and sorted": dumped(),
    "narrow": dumped(indent=4, width=10, explicit_start=True),
    "flow": dumped(default_flow_style=True),
    "quoted keys": dumped(default_style='"'),
    "long syntax": dumped(long_syntax),
    "long syntax in flow": dumped(long_syntax, default_flow_style=True, width=1000),
    "alias": labels_from_anchor("*mine"),
    "merge key": labels_from_anchor("{ <<: *mine }"),
    "tag": lambda text: text.replace("volumes: [", "volumes: !override ["),
    "another service": lambda text: text.replace("services:\n", "services:\n  web:\n    image: mine\n"),
}
HERE, HOSTS = spec("other"), spec("far", over_hosts=True)
EDITS = {
    "project": lambda text: override_text.with_project(text, "2024"),
    "folder": lambda text: override_text.with_folder(text, "it's #1, año 🐘 $x", "db"),
    "more mounts": lambda text: override_text.with_mounts(text, ["/a", "/b c", "/d"]),
    "one mount": lambda text: override_text.with_mounts(text, ["/e"]),
    "off default": lambda text: override_text.with_networks(text, on_default=False),
    "on default": lambda text: override_text.with_networks(text, on_default=True),
    "to hosts": lambda text: override_text.for_cluster(text, HOSTS, "postgres:18"),
    "other image": lambda text: override_text.for_cluster(text, HOSTS, "postgres:19"),
    "back": lambda text: override_text.for_cluster(text, HERE, None),
}


@pytest.fixture(scope="module", params=["today", "0.3.0"])
def history(request):
    """haop's own text before and after each edit."""
    text = rendered("my db") if request.param == "today" else ON_ONE_MACHINE_BY_0_3
    texts = [text.replace("HAOP_PROJECT", 'HAOP_PORT: "5433", HAOP_PROJECT')]
    for edit in EDITS.values():
        texts.append(edit(texts[-1]))
        assert meaning(texts[-1]) != meaning(texts[-2])
    return texts


@pytest.mark.parametrize("style", STYLES)
def test_edits_and_questions_do_not_depend_on_the_style(history, style):
    text = STYLES[style](history[0])
    assert folder_in(text) == folder_in(history[0])
    for (name, edit), expected in zip(EDITS.items(), history[1:], strict=True):
        before, text = text, edit(text)
        assert meaning(text) == meaning(expected), name
        assert folder_in(text) == folder_in(expected), name
        assert override_text.is_for_hosts(text) == (name in {"to hosts", "other image"})
        if "extends" not in before:  # a comment within that key goes with it
            assert text.count("mine") == before.count("mine"), name
    assert override_text.port(text) == 5433
    assert markers.OVERRIDE_BLOCK.fullmatch(text.encode())
    text = override_text.as_further_document(text)
    assert (text.count("---"), meaning(text)) == (1, meaning(history[-1]))
    assert text.count("\r") == (text.count("\n") if style == "windows" else 0)


@pytest.mark.parametrize("style", STYLES)
def test_only_the_changed_value_is_written(style):
    before, after = (STYLES[style](rendered().replace('"app"', name)) for name in ('"app"', '"new"'))
    assert override_text.with_project(before, "new") == after
    assert override_text.for_cluster(before, spec(), None) == before


@pytest.mark.parametrize("style", STYLES)
def test_a_reformatted_image_of_haop_is_removed(style):
    text = STYLES[style](override_text.for_cluster(rendered(), HOSTS, "postgres:18"))
    assert meaning(override_text.for_cluster(text, spec(), None)) == meaning(rendered())


@pytest.mark.parametrize("indent", ["", "      "])
def test_networks_that_0_3_has_commented_out_return_at_any_indentation(indent):
    text = re.sub(r" *(?=# (networks|haop-cluster))", indent, OVER_HOSTS_BY_0_3)
    assert meaning(override_text.for_cluster(text, spec(), None)) == meaning(rendered("hosts"))


def test_the_users_network_and_an_alias_of_an_earlier_document_stay():
    text = rendered().replace("[default, ", "[default, mine, ").replace("    init:", "    <<: *logging\n    init:")
    assert override_text.with_networks(text, on_default=False) == text.replace("default, ", "")


@pytest.mark.parametrize(
    "damage", ["init: [secret", 'init: "secret', "init: \0", pytest.param("init: " + "[" * 101 + "]" * 101, id="deep")]
)
def test_broken_yaml_refuses_each_edit_and_answers_each_question(history, damage):
    here, moved = (text.replace("init: true", damage) for text in (history[-1], history[-2]))
    for edit in (*EDITS.values(), override_text.as_further_document):
        with pytest.raises(Refused, match="cannot update the override") as refusal:
            edit(here)
        assert "secret" not in refusal.value.message
    assert (override_text.is_for_hosts(here), override_text.is_for_hosts(moved)) == (False, True)
    assert (folder_in(here), override_text.port(here)) == (folder_in(history[-1]), 5432)


@pytest.mark.parametrize(
    ("old", "new", "edit", "reason"),
    [
        (r"labels: .*", "labels: *outside", "project", "io.haop.adopted may come from an anchor outside"),
        (r"volumes: \[.*", "volumes: *outside", "one mount", "services.db.volumes is written in a form"),
        (r"\[default(.*)", r"[&net default\1\n    x-net: *net", "off default", "networks.0 is written in a form"),
        ("name: shop,", "name: [shop],", "back", "haop-cluster.name is written in a form"),
        ("name: shop,", "", "back", "haop-cluster.name is missing"),
        ("init: true", "x-haop-networks: []", "to hosts", "both services.db.networks and x-haop-networks"),
        ("services:", "service:", "project", "no service"),
    ],
)
def test_an_edit_that_cannot_be_made_is_refused(old, new, edit, reason):
    with pytest.raises(Refused, match=reason):
        EDITS[edit](re.sub(old, new, rendered()))


@pytest.mark.parametrize(
    "value", ["\n    a, ñ", ">-\n    a,\n    ñ", '"a,\\\n    \\ \\xF1"', "&x !!str a, ñ", "*name", "# old\n    'a, ñ'"]
)
def test_the_folder_is_read_as_a_parser_reads_it(value):
    text = f"x-name: &name a, ñ\ndb:\n  x-haop-folder: {value}\n  init: true\n"
    assert folder_in(text) == load(text)["db"]["x-haop-folder"] == "a, ñ"


def test_an_override_that_was_moved_below_the_users_own_key_services_is_edited():
    whole = rendered()
    nested = whole.replace("services:\n", "")
    for name, edit in EDITS.items():
        whole, nested = edit(whole), edit(nested)
        assert nested == whole.replace("services:\n", "") != whole, name


def test_the_usual_port_is_known_without_importing_the_parser():
    script = "import sys; from haop.application.override_text import port; print(port(''), 'yaml' in sys.modules)"
    assert run((sys.executable, "-c", script)).stdout.split() == ["5432", "False"]


def test_only_a_compose_file_in_utf_8_gets_the_override(tmp_path):
    (file := tmp_path / "compose.yaml").write_text("services: {}\n", encoding="utf-8-sig")
    override_file.require_utf8(file)
    file.write_text("services: {}\n", encoding="utf-16")
    with pytest.raises(Refused, match="it is saved as UTF-16"):
        override_file.require_utf8(file)
