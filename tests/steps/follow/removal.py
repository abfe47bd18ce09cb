"""Removes the stacks of a test."""

from tests.core.compose import stacks


def remove_all(name, listing, removal):
    if found := stacks.docker(*listing.split(), f"--filter=name={name}").split():
        stacks.docker(*removal.split(), *found)
