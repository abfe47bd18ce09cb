"""Files that cannot be a project's `haop.toml` or `.env`, and a key that was uncommented without its table."""

import re

import pytest

from haop.core.project import load
from haop.model.config.reading import MAX_BYTES, MAX_DEPTH


@pytest.fixture
def shop(haop, folder):
    assert haop("init", "shop", "--runtime", "local", "--no-backup").code == 0
    return folder / "shop"


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("x = " + "[" * 20_000 + "]" * 20_000, "nested more than 100 deep"),
        ("x = " + "{y = " * 20_000 + "1" + "}" * 20_000, "nested more than 100 deep"),
        ("x = " + "[" * MAX_DEPTH + "]" * MAX_DEPTH, "nested more than 100 deep"),
        ("x." * 200_000 + "y = 1", "nested more than 100 deep"),
        ("[" + '"x" . ' * 100_000 + "y]", "nested more than 100 deep"),
        ("x = " + "1" * 5000, "is not valid TOML"),
    ],
    ids=["lists", "inline tables", "just too deep", "dotted key", "header", "number"],
)
def test_deeply_nested_or_invalid_toml_is_refused(haop, shop, text, reason):
    with (shop / "haop.toml").open("a") as file:
        file.write(f"\n{text}\n")
    done = haop("-C", "shop", "render")
    assert (done.code, reason in done.err, len(done.err) < 1000) == (2, True, True), done.err[:1000]


@pytest.mark.parametrize("name", ["haop.toml", ".env"])
def test_a_huge_file_is_refused(haop, shop, name):
    with (shop / name).open("a") as file:
        file.truncate(MAX_BYTES + 1)
    done = haop("-C", "shop", "up")
    assert (done.code, f"{name}" in done.err, "larger than 1 MiB" in done.err) == (2, True, True), done


def test_long_comments_load(shop):
    with (shop / "haop.toml").open("a") as file:
        file.write(f"# {'x.' * 400_000}\n")
    assert load(shop).spec.name == "shop"


@pytest.mark.parametrize(("table", "key"), [("[drills]", "every"), ("[offsite]", "limit"), ("[[databases]]", "name")])
def test_key_that_was_uncommented_without_its_table_names_that_table(haop, shop, table, key):
    config = shop / "haop.toml"
    edited, count = re.subn(rf"(?m)^(# {re.escape(table)}.*\n(?:#.*\n)*?)# (?={key} =)", r"\1", config.read_text())
    config.write_text(edited)
    done = haop("-C", "shop", "up")
    assert (count, done.code, f"{key} belongs to {table}" in done.err) == (1, 2, True), done


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
def test_files_saved_on_windows_load_like_the_clean_ones(shop, encoding):
    clean = load(shop)
    texts = {name: f"# año\n{clean.text(name)}" for name in ("haop.toml", ".env")}
    for name, text in texts.items():
        (shop / name).write_bytes(text.encode(encoding))
    saved = load(shop)
    assert (saved.spec, {name: saved.text(name) for name in texts}) == (clean.spec, texts)


@pytest.mark.parametrize("name", ["haop.toml", ".env"])
def test_a_file_in_a_legacy_encoding_is_refused_with_its_line(haop, shop, name):
    (shop / name).write_bytes(b"# one\n# a\xf1o\n" + (shop / name).read_bytes())
    done = haop("-C", "shop", "up")
    assert (done.code, name in done.err, "line 2 is not valid UTF-8" in done.err) == (2, True, True), done
