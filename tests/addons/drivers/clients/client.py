"""The Python drivers. tests/addons/drivers/programs.py describes the client protocol."""

import asyncio
import os
import shlex
import sys

ADDRESS, UNPREPARED = os.environ["ADDRESS"], "UNPREPARED" in os.environ


def psycopg(address=ADDRESS):
    import psycopg

    link = None

    def attempt(token):
        nonlocal link
        if link is None or link.closed:
            link = psycopg.connect(address, autocommit=True, **({"prepare_threshold": None} if UNPREPARED else {}))
        return link.execute("SELECT attempt(%s)", [token]).fetchone()[0]

    return attempt


def environment():
    os.environ.update(word.split("=", 1) for word in shlex.split(ADDRESS))
    return psycopg("")


def asyncpg():
    import asyncpg

    link, runner = None, asyncio.Runner()

    async def attempt(token):
        nonlocal link
        if link is None or link.is_closed():
            link = await asyncpg.connect(ADDRESS, **({"statement_cache_size": 0} if UNPREPARED else {}))
        return await link.fetchval("SELECT attempt($1)", token)

    return lambda token: runner.run(attempt(token))


def sqlalchemy():
    from sqlalchemy import create_engine, text

    engine = create_engine(ADDRESS, connect_args={"prepare_threshold": None} if UNPREPARED else {})

    def attempt(token):
        with engine.begin() as link:
            return link.scalar(text("SELECT attempt(:token)"), {"token": token})

    return attempt


def django():
    import django
    from django.conf import settings
    from django.db import connection

    names = {}
    exec(ADDRESS, names)  # noqa: S102 - the address is a Django settings module
    settings.configure(DATABASES=names["DATABASES"])
    django.setup()

    def attempt(token):
        connection.close_if_unusable_or_obsolete()  # Django does this before each request
        with connection.cursor() as cursor:
            cursor.execute("SELECT attempt(%s)", [token])
            return cursor.fetchone()[0]

    return attempt


if __name__ == "__main__":
    attempt = globals()[sys.argv[1]]()
    for line in sys.stdin:
        try:
            print("ok", attempt(line.strip()), flush=True)
        except Exception as error:  # noqa: BLE001 - each driver has its own exceptions
            print("error", repr(error), flush=True)
