"""The pages. Pages that only show data do not write and open no transaction, so they need no primary."""

import time
from collections.abc import Callable
from typing import Any

from django.contrib import messages
from django.core.paginator import Paginator
from django.db import connections, transaction
from django.db.models import Count, F, Q, Sum
from django.db.models.expressions import RawSQL
from django.db.models.functions import TruncMonth
from django.db.utils import Error
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.utils import timezone
from django.views.decorators.cache import never_cache
from django.views.decorators.csrf import csrf_exempt
from django.views.decorators.http import require_POST, require_safe

from haop.django import reads_from_replica, use_replica
from inventory.forms import ItemForm
from inventory.models import Item, Movement

# The node that answers: haop sets cluster_name to the node's name.
_NODE = RawSQL("current_setting('cluster_name')", [])
_BEAT = """
INSERT INTO inventory_heartbeat (id, beats) VALUES (1, 1)
ON CONFLICT (id) DO UPDATE SET beats = inventory_heartbeat.beats + 1
RETURNING current_setting('cluster_name')
"""
_PAGE_SIZE = 15


@require_safe
def items(request: HttpRequest) -> HttpResponse:
    """All items, or the results of a search."""
    query = request.GET.get("q", "").strip().replace("\0", "")
    matches = Item.objects.all()
    if query:
        matches = matches.filter(Q(name__icontains=query) | Q(location__icontains=query) | Q(supplier__icontains=query))
    low = request.GET.get("low") == "1"
    if low:
        matches = matches.filter(quantity__lt=F("minimum"))
    page = Paginator(matches, _PAGE_SIZE).get_page(request.GET.get("page"))
    return render(request, "inventory/items.html", {"page": page, "query": query, "low": low})


@require_safe
def item(request: HttpRequest, pk: int) -> HttpResponse:
    """One item and its movements."""
    found = get_object_or_404(Item, pk=pk)
    return render(
        request, "inventory/item.html", {"item": found, "movements": Movement.objects.filter(item=found)[:12]}
    )


def edit(request: HttpRequest, pk: int | None = None) -> HttpResponse:
    """Create or change an item."""
    found = get_object_or_404(Item, pk=pk) if pk else None
    form = ItemForm(request.POST or None, instance=found)
    if request.method == "POST" and form.is_valid():
        saved = form.save()
        messages.success(request, f"{saved} was saved.")
        return redirect(saved)
    return render(request, "inventory/edit.html", {"form": form, "item": found})


@require_POST
def take(request: HttpRequest, pk: int) -> HttpResponse:
    """Take one unit: changes the quantity and adds a movement, in one transaction."""
    with transaction.atomic():
        found = get_object_or_404(Item.objects.select_for_update(), pk=pk)
        if found.quantity > 0:
            found.quantity -= 1
            found.save(update_fields=["quantity"])
            Movement.objects.create(item=found, at=timezone.now(), change=-1, reason="taken")
            messages.success(request, f"Took one of {found}; {found.quantity} {found.unit} left.")
        else:
            messages.warning(request, f"{found} is out of stock.")
    return redirect(found)


@require_safe
@reads_from_replica
def report(request: HttpRequest) -> HttpResponse:
    """A slow report, which runs on a standby."""
    started = time.perf_counter()
    months = list(
        Movement.objects.annotate(month=TruncMonth("at"))
        .values("month")
        .annotate(
            movements=Count("id"), into=Sum("change", filter=Q(change__gt=0)), out=Sum("change", filter=Q(change__lt=0))
        )
        .order_by("-month")[:12]
    )
    by_place = Movement.objects.values("item__location").annotate(movements=Count("id"))
    places = list(by_place.order_by("-movements")[:10])
    most = max((place["movements"] for place in places), default=1)
    context = {"months": months, "places": places, "most": most, "node": _answered_by()}
    return render(request, "inventory/report.html", context | {"ms": (time.perf_counter() - started) * 1000})


@require_safe
def live(request: HttpRequest) -> HttpResponse:
    return render(request, "inventory/live.html")


@require_safe
@never_cache
def live_data(request: HttpRequest) -> HttpResponse:  # noqa: ARG001 - Django's signature
    """An ordinary read, a read on a standby and a write; each with the node that answered and the time."""

    def replica() -> str:
        with use_replica():
            return _answered_by()

    return JsonResponse({"read": _timed(_answered_by), "replica": _timed(replica), "write": _timed(_beat)})


@require_POST
@csrf_exempt
def beat(request: HttpRequest) -> HttpResponse:  # noqa: ARG001
    """Write one row; a drill uses this page."""
    return JsonResponse({"node": _beat()})


@require_safe
def health(request: HttpRequest) -> HttpResponse:
    """The data of /api/health/ as a page."""
    return render(request, "inventory/health.html")


async def api_items(request: HttpRequest) -> HttpResponse:  # noqa: ARG001
    """All items as JSON, with Django's asynchronous interface."""
    return JsonResponse({"items": [found async for found in Item.objects.values("id", "name", "location", "quantity")]})


def _answered_by() -> str:
    row = Item.objects.annotate(node=_NODE).values("node").order_by("id").first()
    return str(row["node"]) if row else "unknown: there are no items"


def _beat() -> str:
    with connections["default"].cursor() as cursor:
        cursor.execute(_BEAT)
        return str(cursor.fetchone()[0])


def _timed(work: Callable[[], str]) -> dict[str, Any]:
    started = time.perf_counter()
    try:
        node, error = work(), None
    except Error as problem:
        node, error = None, str(problem).splitlines()[0]
    return {"node": node, "ms": round((time.perf_counter() - started) * 1000, 1), "error": error}
