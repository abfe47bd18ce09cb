"""Every command declares its policy."""

from dataclasses import MISSING, fields

import pytest

from haop.cli.policy import Policy, When
from tests.cli.runnable import RUNNABLE

pytestmark = pytest.mark.quick


def test_every_command_declares_its_policy():
    assert [name for name, command in RUNNABLE.items() if not hasattr(command.callback, "policy")] == []


def test_no_field_of_a_policy_has_a_default():
    assert {(field.default, field.default_factory) for field in fields(Policy)} == {(MISSING, MISSING)}


def test_a_condition_names_only_parameters_of_its_command():
    for name, command in RUNNABLE.items():
        policy = Policy.of(command.callback)
        for when in (rule for rule in (policy.destroys, policy.in_copied_folder) if isinstance(rule, When)):
            assert {*when.given, *when.unless} <= {parameter.name for parameter in command.params}, name
