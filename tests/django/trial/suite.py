"""An application's tests; run by Django's own runner (test_read_routing.py), not by pytest."""

from django.test import TestCase, TransactionTestCase, override_settings

from haop.django import use_replica
from tests.django.trial.models import Sample
from tests.django.trial.views import read_samples


class Cases(TestCase):
    databases = {"default", "replica"}  # noqa: RUF012 - Django's way

    def test_write_is_visible_on_the_replica(self) -> None:
        Sample.objects.create(name="one")
        with use_replica():
            assert Sample.objects.count() == 1
        assert self.client.get("/report").json()["count"] == 1
        assert self.client.post("/add").json()["seen"] is True


class Transactions(TransactionTestCase):
    databases = {"default", "replica"}  # noqa: RUF012

    def test_write_is_visible_on_the_replica(self) -> None:
        Sample.objects.create(name="one")
        with use_replica():
            assert Sample.objects.count() == 1
        before = read_samples()["node"]
        expected = {"count": 1, "last": Sample.objects.get().pk, "node": before}
        assert self.client.get("/report").json() == expected


class Invisible(TestCase):
    """Written for plain Django."""

    def test_a_page_that_saves(self) -> None:
        with self.assertNumQueries(1):
            answer = self.client.post("/save")
        assert list(answer.cookies) == []


class InvisibleTransactions(TransactionTestCase):
    """Declares one database, and requests a page that reads from the other."""

    def test_a_page_that_reads_from_the_replica(self) -> None:
        Sample.objects.create(name="one")
        assert self.client.get("/report").json()["count"] == 1
        assert self.client.get("/from-replica").json()["count"] == 1


@override_settings(HAOP_IN_TESTS=True)
class AskedFor(TransactionTestCase):
    databases = {"default", "replica"}  # noqa: RUF012

    def test_kit_is_active_with_haop_in_tests(self) -> None:
        assert "haop_written" in self.client.post("/save").cookies
