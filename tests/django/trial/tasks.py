"""A long-lived worker: it writes, loses its primary, and then reads in each kind of task. Prints JSON."""

import json
import multiprocessing
import sys
from pathlib import Path
from typing import Any

import celery  # type: ignore[import-untyped]  # as a project imports it, before Django is set up
import django

django.setup()

from django.db import DatabaseError  # noqa: E402 - the settings come first
from django_q.worker import worker  # type: ignore[import-untyped]  # noqa: E402

import haop.django  # noqa: E402
from tests.django.trial.models import Sample  # noqa: E402
from tests.django.trial.views import read_samples, wait_for_test  # noqa: E402

FOUND: dict[str, Any] = {}
app = celery.Celery(broker="memory://")


def read(way: str) -> None:
    try:
        FOUND[way] = read_samples()["node"]
    except DatabaseError as error:
        FOUND[way] = {"outage": haop.django.is_outage(error)}


class FakeRequest:
    """The part of a request that `wait_for_test` needs."""

    def __init__(self, folder: str) -> None:
        self.GET = {"barrier": folder}


if __name__ == "__main__":
    Path(sys.argv[1]).mkdir(exist_ok=True)
    Sample.objects.create(name="of a worker")
    wait_for_test(FakeRequest(sys.argv[1]))  # type: ignore[arg-type]
    read("the one that wrote")
    app.task(read).apply(("celery",))
    tasks: multiprocessing.Queue[Any] = multiprocessing.Queue()
    for each in ({"id": "1", "name": "read", "func": read, "args": ("django-q2",), "kwargs": {}}, "STOP"):
        tasks.put(each)
    worker(tasks, multiprocessing.Queue(), multiprocessing.Value("f", -1))
    with haop.django.task():
        read("a task")
    print(json.dumps(FOUND))
