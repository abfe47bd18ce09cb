"""The generator of twins has what the references and the manual have. No server runs here."""

import inspect
import re
from pathlib import Path

import pytest

from haop.steps.adoption.service_keys import KEYS, KeyHandling
from tests.conftest import require_bindir, require_compose
from tests.core.compose.stacks import docker
from tests.journeys.twins import actions, histories, routines, stack
from tests.journeys.twins.differences import Difference, ProtectedDifference
from tests.tiers.versions import NEWEST

ROUTINES = inspect.getsource(routines)
SCRIPTS = "\n".join((ROUTINES, *(action for action in actions.ACTIONS.values() if isinstance(action, str))))


def listed_commands(*command):
    return set(re.findall(r"(?m)^  ([a-z]+)  ", docker(*command, "--help")))


def test_each_subcommand_of_compose_is_a_step_or_left_out_for_a_reason():
    require_compose()
    used = set(re.findall(r"compose (\w+)", SCRIPTS))
    assert listed_commands("compose") - used == set(actions.SUBCOMMANDS_LEFT_OUT)


def test_each_prune_is_a_step():
    require_compose()
    prunes = {command for command in listed_commands() if "prune" in listed_commands(command)}
    assert prunes == set(re.findall(r"docker (\w+) prune", SCRIPTS))


def test_each_program_of_postgresql_is_a_step_or_left_out_for_a_reason():
    programs = {path.name for path in require_bindir(NEWEST).iterdir()}
    left_out = set(" ".join(actions.PROGRAMS_LEFT_OUT.values()).split())
    assert programs - set(re.findall(r"\bdb (\w+)", SCRIPTS)) == left_out & programs


@pytest.mark.quick
@pytest.mark.parametrize(("name", "differences"), [("adopt", Difference), ("protect", ProtectedDifference)])
def test_differences_are_the_table_of_the_manual(name, differences):
    page = (Path(__file__).parents[2] / f"docs/{name}.md").read_text()
    section = page.partition("## Your routines")[2].partition("\n#")[0]
    _, *rows = re.findall(r"(?m)^\| (.+) \| (.+) \|$", section)
    table = [(routine, *re.findall(r"`haop ([^`]+)`", then)) for routine, then in rows]
    assert table == [difference.value for difference in differences]


@pytest.mark.quick
@pytest.mark.parametrize("table", [Difference, ProtectedDifference])
def test_each_difference_is_met_by_a_routine(table):
    assert set(re.findall(rf"\b{table.__name__}\.(\w+)", ROUTINES)) == set(table.__members__)


@pytest.mark.quick
def test_eight_consecutive_seeds_take_the_protected_twin_through_every_routine():
    tables = (actions.CONTAINER_ACTIONS, actions.ROUTINES, actions.QUERIES, actions.COMMANDS, actions.BOOTS)
    wanted = set(actions.CRASHES).union(*tables)
    for first in range(40):
        taken = {name for seed in range(first, first + 8) for step in histories.dealt(seed).steps for name in step}
        assert wanted - taken == set(actions.PROTECTED_LEFT_OUT)


@pytest.mark.quick
def test_eight_consecutive_seeds_have_every_value_of_the_stack():
    for first in range(40):
        stacks = [stack.drawn(seed) for seed in range(first, first + 8)]
        for name, values in stack.DIMENSIONS.items():
            assert {getattr(each, name) for each in stacks} == set(values)


@pytest.mark.quick
def test_eight_consecutive_seeds_edit_each_key_that_the_nodes_get():
    wanted = {f"edit-{key}" for key, handling in KEYS.items() if handling is KeyHandling.NODES}
    for first in range(40):
        taken = {name for seed in range(first, first + 8) for step in histories.drawn(seed).steps for name in step}
        assert {name for name in taken if name.startswith("edit-")} == wanted


@pytest.mark.quick
def test_every_action_is_drawn():
    drawn = {name for history in histories.named("1-100") for step in history.steps for name in step}
    assert sorted(drawn) == sorted(
        name for table in (*actions.TABLES, actions.EDITS, actions.LAST_EDITS, actions.WRONG_EDITS) for name in table
    )


@pytest.mark.quick
def test_seed_and_name_repeat_a_history():
    history = histories.drawn(7)
    assert histories.named(f"7 {history}") == [history, history]


@pytest.mark.quick
@pytest.mark.parametrize("choice", ["engine=new", "down+upp"])
def test_misspelt_choice_is_refused(choice):
    with pytest.raises(ValueError, match="neither"):
        histories.named(f"1:{choice}")
