"""Edits of `.env` mean what was asked for, by python-dotenv, and leave the rest of the text as it is."""

import io
import random
import re

import pytest
from dotenv import dotenv_values

from haop.core.project import env_file

SEEDS = range(60)
KEYS = ("A", "AB", "B", "C", "D")
WRITTEN = ("1", "", "a b", "a#b", "#a", "'a # b'", '"a\\" # b"', "'one\nB=2\n'", '"${A}\\n"', "x=y", "''")
VALUES = (None, None, "", "1", "it's", "a\\1\\'b", "$A #x", '"', " ñ ", "one\nA=2")


def random_text(draw):
    text = "# note-0;\n"
    for number in range(1, 7):
        text += draw.choice(["", "\n", "  ", "export ", f"# A=note-{number};\n", "C\n", "no assignment\n"])
        text += draw.choice(KEYS) + draw.choice(["=", " = "]) + draw.choice(WRITTEN)
        text += draw.choice(["\n", " \n", "  # it's = mine\n"])
    text = draw.choice(["", "\ufeff"]) + text.removesuffix(draw.choice(["", "\n"]))
    return text.replace("\n", draw.choice(["\n", "\r\n"]))


def present(values):
    return {key: value for key, value in values.items() if value is not None}


def read(text):
    return present(dotenv_values(stream=io.StringIO(text.removeprefix("\ufeff"), newline=None), interpolate=False))


def form(text):
    return text.startswith("\ufeff"), set(re.findall(r"\r*\n", text)), re.findall(r"note-\d;|no assignment", text)


@pytest.mark.parametrize("seed", SEEDS)
def test_random_edits_change_only_their_keys(seed):
    draw = random.Random(seed)
    text, changes = random_text(draw), {key: draw.choice(VALUES) for key in draw.sample(KEYS, 3)}
    changed = env_file.with_values(text, changes)
    assert env_file.values(changed) == read(changed) == present(read(text) | changes)
    assert form(changed) == form(text)
    assert env_file.with_values(text, read(text)) == text
    assert env_file.with_values(text, present(changes)).count("  # it's = mine") == text.count("  # it's = mine")


@pytest.mark.parametrize("seed", SEEDS)
def test_values_of_another_random_file_arrive(seed):
    draw = random.Random(seed)
    text, source, keys = random_text(draw), random_text(draw), draw.sample(KEYS, 3)
    changed = env_file.with_values_of(text, source, keys)
    assert read(changed) == present(read(text) | {key: read(source).get(key) for key in keys})
    assert form(changed) == form(text)


def test_a_copied_value_keeps_the_quotes_by_which_compose_expands_it():
    assert env_file.with_values_of("export A = 1 # mine", 'A="${B}" # theirs', ["A"]) == 'export A = "${B}" # mine'
