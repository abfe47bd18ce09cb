"""One view for each feature of haop.django. `node` is the cluster_name of the server that answered."""

import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from django.db import connections, transaction
from django.db.models.expressions import RawSQL
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.utils.decorators import method_decorator
from django.views import View
from django.views.decorators.csrf import csrf_exempt

from haop.django import from_replica, reads_from_replica, use_replica
from tests.django.trial.models import Sample

NODE = RawSQL("current_setting('cluster_name')", [])


def read_samples(queryset: Any = None) -> dict[str, Any]:
    """Read the row count, the last row and the answering node through the ORM."""
    rows = list((Sample.objects.all() if queryset is None else queryset).annotate(node=NODE).order_by("-id")[:1])
    return {"count": Sample.objects.count(), "last": rows[0].pk, "node": node_of(rows[0])}


def node_of(row: Any) -> str:
    """The node that answered: an annotation, which the model does not declare."""
    return str(row.node)


def page(request: HttpRequest) -> HttpResponse:
    return JsonResponse(read_samples() | {"read_only": request.database.read_only, "stale": request.database.stale})  # type: ignore[attr-defined]


def listing(request: HttpRequest) -> HttpResponse:
    """A page that does not use haop.django's API."""
    return JsonResponse({"rows": list(Sample.objects.order_by("-id").values("id", "name")[:20])})


@csrf_exempt
def save(request: HttpRequest) -> HttpResponse:
    return JsonResponse({"id": Sample.objects.create(name="saved").pk})


@reads_from_replica
def report(request: HttpRequest) -> HttpResponse:
    return JsonResponse(read_samples())


@reads_from_replica
def can_save(request: HttpRequest) -> HttpResponse:
    """A page that needs no primary, and has a form."""
    return JsonResponse({"node": read_samples()["node"], "read_only": request.database.read_only})  # type: ignore[attr-defined]


@method_decorator(reads_from_replica, name="dispatch")
class Report(View):
    def get(self, request: HttpRequest) -> HttpResponse:
        return JsonResponse(read_samples())


@reads_from_replica
async def asynchronous_report(request: HttpRequest) -> HttpResponse:
    rows = [row async for row in Sample.objects.annotate(node=NODE).order_by("-id")[:1]]
    return JsonResponse({"count": await Sample.objects.acount(), "node": node_of(rows[0])})


async def asynchronous(request: HttpRequest) -> HttpResponse:
    rows = [row async for row in Sample.objects.annotate(node=NODE).order_by("-id")[:1]]
    return JsonResponse({"count": await Sample.objects.acount(), "node": node_of(rows[0])})


async def asynchronous_queryset(request: HttpRequest) -> HttpResponse:
    """Builds a queryset in a coroutine, where the kit cannot query a server yet."""
    queryset = from_replica(Sample.objects.all())
    with use_replica():
        assert queryset.db
    rows = [row async for row in queryset.annotate(node=NODE).order_by("-id")[:1]]
    return JsonResponse({"node": node_of(rows[0])})


def both(request: HttpRequest) -> HttpResponse:
    """Each way to read from a standby, and one plain read."""
    with use_replica():
        inside = read_samples()["node"]
        with transaction.atomic():
            in_transaction = read_samples()["node"]
    queryset = read_samples(from_replica(Sample.objects.all()))["node"]
    return JsonResponse(
        {"with": inside, "atomic": in_transaction, "queryset": queryset, "plain": read_samples()["node"]}
    )


@csrf_exempt
def add(request: HttpRequest) -> HttpResponse:
    made = Sample.objects.create(name=request.GET.get("name", "a sample"))
    with use_replica():
        seen = Sample.objects.filter(pk=made.pk).exists()
    return JsonResponse({"id": made.pk, "seen": seen})


@csrf_exempt
@transaction.atomic
def add_atomic(request: HttpRequest) -> HttpResponse:
    return JsonResponse({"id": Sample.objects.create(name="in a transaction").pk})


def slow(request: HttpRequest) -> HttpResponse:
    """Run one slow statement, and return the node that ran it."""
    seconds = float(request.GET["seconds"])
    row = Sample.objects.annotate(node=NODE, slept=RawSQL("pg_sleep(%s)::text", [seconds])).order_by("-id")[:1].get()
    return JsonResponse({"node": node_of(row)})


def atomic(request: HttpRequest) -> HttpResponse:
    """Two reads in a transaction, with a test barrier between them."""
    with transaction.atomic():
        before = read_samples()
        wait_for_test(request)
        return JsonResponse({"before": before, "after": read_samples()})


@csrf_exempt
def write_then_read(request: HttpRequest) -> HttpResponse:
    """A write and a read, with a test barrier between them."""
    made = Sample.objects.create(name="before the fault")
    wait_for_test(request)
    return JsonResponse({"id": made.pk, "after": read_samples()})


@csrf_exempt
def save_and_wait(request: HttpRequest) -> HttpResponse:
    """A committed write, then a test barrier before the response."""
    made = Sample.objects.create(name="committed")
    wait_for_test(request)
    return JsonResponse({"id": made.pk})


def counted(request: HttpRequest) -> HttpResponse:
    """Each way to ask for a standby; works on SQLite, too."""
    with use_replica():
        assert Sample.objects.count() == from_replica(Sample.objects.all()).count()
    return JsonResponse({"count": from_replica(Sample.objects.all()).count()})


def many(request: HttpRequest) -> HttpResponse:
    """Reads through a server-side cursor, a few rows at a time."""
    return JsonResponse(
        {"read": sum(1 for _ in Sample.objects.iterator(chunk_size=2)), "count": Sample.objects.count()}
    )


@csrf_exempt
def save_twice(request: HttpRequest) -> HttpResponse:
    """Two writes, and between them a standby read, which needs the WAL position of the first."""
    Sample.objects.create(name="first")
    with use_replica():
        Sample.objects.count()
    wait_for_test(request)
    return JsonResponse({"id": Sample.objects.create(name="second").pk})


@csrf_exempt
def call_and_save(request: HttpRequest) -> HttpResponse:
    """Raw SQL that calls a function, and then a write."""
    with connections["default"].cursor() as cursor:
        cursor.execute("SELECT nextval(pg_get_serial_sequence('samples', 'id'))")
    wait_for_test(request)
    return JsonResponse({"id": Sample.objects.create(name="second").pk})


def write_in_read_only_transaction(request: HttpRequest) -> HttpResponse:
    """An application bug: a write in a read-only transaction on a healthy primary."""
    with transaction.atomic(), connections["default"].cursor() as cursor:
        cursor.execute("SET TRANSACTION READ ONLY")
        return JsonResponse({"id": Sample.objects.create(name="nowhere").pk})


def is_known(request: HttpRequest) -> bool:
    """For HAOP_HEALTH_DETAILS: only logged-in users see details."""
    return request.user.is_authenticated


def closed_cursor(request: HttpRequest) -> HttpResponse:
    """An application bug: fetching from a closed cursor."""
    with connections["default"].cursor() as cursor:
        cursor.execute("SELECT 1")
    return JsonResponse({"found": cursor.fetchone()})


def write_on_replica(request: HttpRequest) -> HttpResponse:
    """An application bug: a write on the alias `replica`."""
    return JsonResponse({"id": Sample.objects.using("replica").create(name="nowhere").pk})


def visit(request: HttpRequest) -> HttpResponse:
    """The name in the client's database-backed session; `?name=` starts a session."""
    if "name" in request.GET:
        request.session["name"] = request.GET["name"]
    return JsonResponse({"name": request.session.get("name"), "stale": request.database.stale})  # type: ignore[attr-defined]


def raw(request: HttpRequest) -> HttpResponse:
    """The node and the backend PID that raw SQL reaches on each alias."""
    found = {}
    for alias in ("default", "replica"):
        with connections[alias].cursor() as cursor:
            cursor.execute("SELECT current_setting('cluster_name'), pg_backend_pid()")
            found[alias] = cursor.fetchone()
    return JsonResponse(found)


def pin(request: HttpRequest) -> HttpResponse:
    """Make the connection read-only, and leave it so."""
    with connections["default"].cursor() as cursor:
        cursor.execute("SET default_transaction_read_only = on")
    return raw(request)


def wait_for_test(request: HttpRequest) -> None:
    """Signal that the view has reached this point, and wait until the test releases it."""
    barrier = Path(request.GET["barrier"])
    (barrier / "reached").touch()
    while not (barrier / "go").exists():
        time.sleep(0.01)


def may_see(request: HttpRequest) -> bool:
    return request.headers.get("X-Operator") == "yes"


class Touching:
    """A middleware that writes, as the session middleware does."""

    def __init__(self, get_response: Callable[[HttpRequest], HttpResponse]) -> None:
        self.get_response = get_response

    def __call__(self, request: HttpRequest) -> HttpResponse:
        response = self.get_response(request)
        if "touch" in request.GET:
            Sample.objects.create(name="touched")
        return response
