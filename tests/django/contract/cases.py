"""ORM operations on objects of a third database. Each case runs on fresh rows; the results are printed as JSON."""

import json
from collections.abc import Callable
from typing import Any

import django

django.setup()  # before the models are imported

from django.contrib.contenttypes.models import ContentType  # noqa: E402
from django.contrib.sessions.backends.db import SessionStore  # noqa: E402
from django.contrib.sessions.models import Session  # noqa: E402
from django.db.models import Prefetch  # noqa: E402

from tests.django.contract.models import Part, Remark, Tag, Thing  # noqa: E402

ALIASES = ("default", "legacy")


def reset_rows() -> None:
    for alias in ALIASES:
        for model in (Remark, Part, Thing, Tag, Session):
            model.objects.using(alias).all().delete()
        for number in (1, 2):
            thing = Thing.objects.using(alias).create(pk=number, name=f"{alias} {number}")
            Part.objects.using(alias).create(pk=number, name=f"part of {thing.name}", thing=thing)
            thing.tags.add(Tag.objects.using(alias).create(pk=number, name=f"tag of {thing.name}"))


def rows() -> dict[str, list[Any]]:
    """All rows of both databases."""
    return {
        alias: [
            sorted(Thing.objects.using(alias).values_list("pk", "name")),
            sorted(Part.objects.using(alias).values_list("name", "thing_id")),
            sorted(Thing.tags.through.objects.using(alias).values_list("thing_id", "tag_id")),
            sorted(Remark.objects.using(alias).values_list("text", "about")),
            Session.objects.using(alias).count(),
        ]
        for alias in ALIASES
    }


def legacy_thing(number: int = 2) -> Thing:
    return Thing.objects.using("legacy").get(pk=number)


def save() -> None:
    thing = legacy_thing()
    thing.name = "saved"
    thing.save()


def delete() -> None:
    legacy_thing().delete()


def children() -> list[str]:
    return [part.name for part in legacy_thing().parts.all()]


def child_is_made() -> Any:
    return legacy_thing().parts.create(pk=9, name="made").thing._state.db


def child_is_found_or_made() -> Any:
    return legacy_thing().parts.get_or_create(name="part of legacy 2")[1]


def children_are_replaced() -> None:
    legacy_thing().parts.add(Part(pk=9, name="added"), bulk=False)


def parent() -> str:
    return Part.objects.using("legacy").get(pk=2).thing.name


def parent_is_set() -> None:
    Part(pk=9, name="new", thing=legacy_thing(1)).save()


def parent_of_another_database_is_set() -> None:
    part = Part.objects.using("legacy").get(pk=2)
    part.thing = Thing.objects.get(pk=1)
    part.save()


def many_to_many() -> list[str]:
    thing = legacy_thing()
    thing.tags.clear()
    thing.tags.create(pk=9, name="made")
    return [tag.name for tag in thing.tags.all()]


def refreshed() -> str:
    thing = legacy_thing()
    Thing.objects.using("legacy").filter(pk=2).update(name="meanwhile")
    thing.refresh_from_db()
    return thing.name


def prefetched() -> list[Any]:
    found = Thing.objects.using("legacy").prefetch_related("tags", Prefetch("parts", Part.objects.order_by("pk")))
    return [[part.name for part in thing.parts.all()] + [tag.name for tag in thing.tags.all()] for thing in found]


def selected_with_its_parent() -> str:
    return Part.objects.using("legacy").select_related("thing").get(pk=1).thing.name


def remarked() -> list[str]:
    thing = legacy_thing()
    thing.remarks.create(text="generic")
    return [remark.text for remark in thing.remarks.all()] + [str(Remark.objects.using("legacy").get().subject)]


def kind() -> str | None:
    return ContentType.objects.db_manager("legacy").get_for_model(legacy_thing())._state.db


def session() -> str | None:
    store = SessionStore()
    store["who"] = "somebody"
    store.save()
    return Session.objects.get(pk=store.session_key)._state.db


CASES: tuple[Callable[[], Any], ...] = (
    save,
    delete,
    children,
    child_is_made,
    child_is_found_or_made,
    children_are_replaced,
    parent,
    parent_is_set,
    parent_of_another_database_is_set,
    many_to_many,
    refreshed,
    prefetched,
    selected_with_its_parent,
    remarked,
    kind,
    session,
)


def run_case(case: Callable[[], Any]) -> Any:
    reset_rows()
    try:
        answer = case()
    except Exception as error:  # noqa: BLE001 - an error is an outcome, and is compared
        answer = f"{type(error).__name__}: {error}"
    return [answer, rows()]


if __name__ == "__main__":
    print(json.dumps({case.__name__: run_case(case) for case in CASES}))
