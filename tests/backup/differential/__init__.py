"""Compares the store's program with the shell script that it has replaced, which comes from git's history."""

import pytest

pytest.register_assert_rewrite("tests.backup.differential.sides")
