"""Edits of TOML mean what was asked for, by `tomllib`, and leave the rest of the text as it is."""

import json
import random
import re
from pathlib import Path

import pytest

from haop.application import relocation
from haop.application.compose_project import ComposeProject
from haop.core.project import toml_text
from haop.core.project.toml_text import with_document, with_key, with_node_key, with_table, without_table
from haop.errors import Refused

SEEDS = range(60)
KEYS = {"port": "port", "cost": "'cost'", "a.b": '"a.b"', "é = #": '"é = #"'}
TABLES = ("one", "one.inner", "two", "three.inner", "dotted", "dotted.inner", "inline", "inline.inner", "new.inner")
WRITTEN = (
    *("1.1", "-1", "1_000", "1e3", "0x1F", "true", "03:00:00", "'C:\\x'", '"a # \\" b"', "[]", "[1,2]"),
    *(
        "[\n  1,\n  # a part of the value\n  [2],\n]",
        "[ 'a'\n, 2 ]",
        '"""\n[two]\n# [new.inner]\nport = 1\n"""',
        "'''a\n# port = 1'''",
    ),
)
VALUES = (None, None, 1.5, -2, 1, 1.0, True, "", 'a"\\\n\x1b\x7f😀', [], [1], ["a", 1, [2, 3]], [2, 1], [True])


def random_text(draw):
    def value():
        return draw.choice(WRITTEN)

    def keys(prefix=""):
        text = ""
        for key in draw.sample([*KEYS.values()], draw.randrange(4)):
            text += draw.choice(["", "  ", "\n", "# NOTE \u2028\n", "# port = 9 # NOTE\n", "# [new.inner] # NOTE\n"])
            text += prefix + key + draw.choice(["=", " = ", "\t=  "]) + value() + draw.choice(["\n", "  # NOTE\n"])
        return text

    headers = ["[one]", '[ one . "inner" ]', "  [two]  # NOTE", "[three.inner]"]
    headers += [f'[[nodes]]\nname = "db{number}"' for number in (1, 2, 3)]
    text = keys("dotted.") + f"inline = {{ inner.port = 1, port={value()}, inner.cost = 2 }} # NOTE\n"
    text += keys("dotted . inner.") + "".join(f"{header}\n{keys()}" for header in draw.sample(headers, 5))
    text = re.sub("NOTE", lambda found: f"note-{found.start()};", text)
    text = draw.choice(["", "\ufeff"]) + text.removesuffix(draw.choice(["", "\n"]))
    return text.replace("\n", draw.choice(["\n", "\r\n"]))


def read(text):
    return toml_text.parse(text)


def form(text):
    return text.startswith("\ufeff"), text.endswith("\n"), set(re.findall(r"\r*\n", text))


def comments(text):
    return re.findall(r"note-\d+;", text)


def assert_edit(before, after, expected):
    assert json.dumps(read(after), sort_keys=True, default=str) == json.dumps(expected, sort_keys=True, default=str)
    assert form(after) == form(before)
    places = [after.index(comment) for comment in comments(before)]
    assert places == sorted(places)


def put(table, names, key, value):
    for name in names:
        if value is None and name not in table:
            return
        table = table.setdefault(name, {})
    table.pop(key, None)
    if value is not None:
        table[key] = value


@pytest.mark.parametrize("seed", SEEDS)
def test_random_edits_change_only_their_key(seed):
    draw = random.Random(seed)
    text = random_text(draw)
    for table in draw.sample(TABLES, 3):
        key, value, expected = draw.choice([*KEYS]), draw.choice(VALUES), read(text)
        put(expected, table.split("."), key, value)
        changed = with_key(text, table, key, value)
        assert_edit(text, changed, expected)
        assert with_key(changed, table, key, value) == changed
        if value is not None:
            assert_edit(text, with_table(text, table, {key: value}), expected)
    node = draw.choice(expected["nodes"])
    put(node, (), key, value)
    assert_edit(text, with_node_key(changed, node["name"], key, value), expected)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_random_text_loses_a_table_or_takes_any_document(seed):
    draw = random.Random(seed)
    text, table, other = random_text(draw), draw.choice(TABLES), read(random_text(draw))
    *parents, name = table.split(".")
    put(expected := read(text), parents, name, None)
    assert_edit(text, without_table(text, table), expected)
    assert_edit(text, with_document(text, other), other)


@pytest.mark.parametrize("seed", SEEDS)
def test_no_byte_beside_the_value_changes(seed):
    text = random_text(random.Random(seed))
    name = read(text)["nodes"][-1]["name"]
    added = with_node_key(text, name, "ratio", 77.1)
    assert re.sub(r"\r?\nratio = 77\.1", "", added) == text
    assert with_node_key(added, name, "ratio", 77.5) == added.replace("77.1", "77.5")
    assert with_node_key(added, name, "ratio", None) == text


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("", '[t]\nk = "/a"\n'),
        ("# [t]  # why\n# k = 1  # what\n", '[t]  # why\nk = "/a"  # what\n'),
        ("[s]\n# [t]\nk = 1\n", '[s]\n# [t]\nk = 1\n\n[t]\nk = "/a"\n'),
        ("# [t]\n[t]\n# k = 1\nk = 2\n", '# [t]\n[t]\n# k = 1\nk = "/a"\n'),
        ("# [t] is off\n", '# [t] is off\n\n[t]\nk = "/a"\n'),
        ("[t]\n# k = a path\n", '[t]\nk = "/a"\n# k = a path\n'),
        ("[t]\nj = 1 # a\n      # b\n\n# k = 2\n", '[t]\nj = 1 # a\n      # b\nk = "/a"\n\n# k = 2\n'),
    ],
)
def test_a_comment_decides_only_where_a_key_goes(before, after):
    assert with_table(before, "t", {"k": Path("/a")}) == after


@pytest.mark.parametrize("seed", SEEDS)
def test_the_elements_that_stay_in_an_array_keep_their_comments(seed):
    draw = random.Random(seed)
    old, new = (sorted(draw.sample(range(6), draw.randrange(1, 6))) for _ in range(2))
    lines = "".join(f"  {number},  # of {number}\n" for number in old[:-1])
    text = f"[t]\nk = [  # note-1;\n{lines}  {old[-1]}{draw.choice(['', ','])}  # of {old[-1]}\n]\n"
    changed = with_key(text, "t", "k", new)
    assert_edit(text, changed, {"t": {"k": new}})
    assert {int(number) for number in re.findall(r"(\d),?  # of \1", changed)} == {*old} & {*new}


def test_a_table_returns_to_its_place():
    text = "[follow]  # why\nport = 1  # what\n\n[guard]\n"
    assert with_table(without_table(text, "follow"), "follow", {"port": 1}) == text


@pytest.mark.parametrize(("text", "message"), [("[t", "not valid TOML"), ("t = 1", r"cannot change t\.k")])
def test_an_impossible_edit_names_its_cause(text, message):
    with pytest.raises(Refused, match=message):
        with_key(text, "t", "k", 1)


def test_paths_and_networks_follow_a_folder_however_they_are_quoted():
    old, new = (ComposeProject(name=name, folder=f"/{name}", files=[], env_files=[]) for name in ("año", "b"))
    text = """# "/año/x"\n[compose]\nnetworks = ['año_n']\n"""
    text += """volumes = [\n  "/a\\u00f1o/x:/x",  # mine\n  '/años/y:/y',\n]\n"""
    expected = text.replace("'año_n'", '"b_n"').replace("a\\u00f1o", "b")
    assert relocation.relocated_config(text, old, new, ["año_n"]) == expected
