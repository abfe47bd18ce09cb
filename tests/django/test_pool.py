"""The kit closes Django's pool when its route goes down: no request is left waiting, at any point."""

import json
import os
import subprocess
import sys
from contextlib import ExitStack

from tests import support
from tests.django.serving import REPOSITORY, urls

# Where the request is when the pool is closed; see pool_race.py.
POINTS = (
    "replacing",  # it got a dead connection, and asks for another
    "checking",  # the same within the pool, with CONN_HEALTH_CHECKS
    "entering",  # it has found the route up, and has not reached the pool
    "opening",  # it is the first one, and opens the pool
    "queueing",  # it has found the pool open, and is not in its queue
)


def start(cluster, point):
    databases = {"pool": {"min_size": 1, "max_size": 1, "timeout": 10}, "CONN_HEALTH_CHECKS": point == "checking"}
    environment = {"DJANGO_SETTINGS_MODULE": "tests.django.trial.settings", "TRIAL_DATABASES": json.dumps(databases)}
    return subprocess.Popen(
        (sys.executable, "-m", "tests.django.pool_race", point),
        cwd=REPOSITORY,
        text=True,
        env={**os.environ, **urls(cluster), **environment},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )


def outcome(request):
    return request.communicate("go\n", timeout=60)[0].strip()


def test_a_request_gets_a_connection_if_the_route_is_up_again(plain):
    with start(plain, "recovered") as request:
        assert request.stdout.readline() == "ready\n"
        assert outcome(request) == "connected"


def test_no_request_waits_in_the_pool_of_a_dead_server(plain):
    with ExitStack() as stack:
        requests = {point: stack.enter_context(start(plain, point)) for point in POINTS}
        assert [request.stdout.readline() for request in requests.values()] == ["ready\n"] * len(POINTS)
        plain.runtime.kill(support.primary_of(plain))
        outcomes = {point: outcome(request) for point, request in requests.items()}
    assert outcomes == dict.fromkeys(POINTS, "RouteDown")
