"""A real page: Django's admin list of users. There is no HTTP server, whose time would make the ratios better."""

import statistics
import sys
import time
from functools import cache
from typing import Any

import django
from django.conf import settings
from django.contrib import admin, auth
from django.core.management import call_command
from django.db import connection
from django.test import Client
from django.urls import path

_ROUNDS, _PAGES = 31, 15
_APPS = ("admin", "auth", "contenttypes", "sessions", "messages")

urlpatterns: list[Any] = []


class Site:
    """The admin site on the database at one address, and a user who is logged in."""

    def __init__(self, host: str, sslmode: str = "prefer") -> None:
        self._settings = {"HOST": host, "OPTIONS": {"sslmode": sslmode}}
        _configure()
        self._select()
        call_command("migrate", verbosity=0, skip_checks=True)
        user, _ = auth.get_user_model().objects.get_or_create(username="owner", is_staff=True, is_superuser=True)
        self._client = Client()
        self._client.force_login(user)

    def page_seconds(self, *, reconnect: bool, pages: int = _PAGES) -> float:
        """The median of one round."""
        self._select()
        times = []
        for _ in range(pages):
            begun = time.perf_counter()
            if self._client.get("/admin/auth/user/").status_code != 200:
                raise SystemExit("the admin page failed")
            if reconnect:
                connection.close()
            times.append(time.perf_counter() - begun)
        return statistics.median(times)

    def _select(self) -> None:
        connection.close()
        connection.settings_dict.update(self._settings)


def relative_rate(site: Site, plain: Site, *, reconnect: bool) -> float:
    """The median of the rounds' ratios. The sides take turns, because the machine's speed drifts."""
    rounds = [[each.page_seconds(reconnect=reconnect) for each in (plain, site)] for _ in range(_ROUNDS)]
    print("  ms for a page:", *(f"{1000 * statistics.median(side):.1f}" for side in zip(*rounds, strict=True)))
    return statistics.median(theirs / ours for theirs, ours in rounds)


@cache
def _configure() -> None:
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": "shop", "USER": "shop", "PASSWORD": "secret"}
    options = {"context_processors": ["django.contrib.auth.context_processors.auth"]}
    settings.configure(
        SECRET_KEY=__name__,
        ROOT_URLCONF=__name__,
        ALLOWED_HOSTS=["testserver"],
        STATIC_URL="/static/",
        DATABASES={"default": database},
        INSTALLED_APPS=[f"django.contrib.{app}" for app in _APPS],
        MIDDLEWARE=[
            "django.contrib.sessions.middleware.SessionMiddleware",
            "django.contrib.auth.middleware.AuthenticationMiddleware",
            "django.contrib.messages.middleware.MessageMiddleware",
        ],
        TEMPLATES=[
            {"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True, "OPTIONS": options}
        ],
    )
    django.setup()
    urlpatterns.append(path("admin/", admin.site.urls))


if __name__ == "__main__":  # with the names of two servers
    print(relative_rate(*map(Site, sys.argv[1:]), reconnect=True))
