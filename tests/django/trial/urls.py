from django.urls import include, path

from tests.django.trial import views

urlpatterns = [
    path("", views.page),
    path("list", views.listing),
    path("save", views.save),
    path("report", views.report),
    path("class-report", views.Report.as_view()),
    path("async", views.asynchronous),
    path("async-report", views.asynchronous_report),
    path("async-queryset", views.asynchronous_queryset),
    path("can-save", views.can_save),
    path("both", views.both),
    path("add", views.add),
    path("add-atomic", views.add_atomic),
    path("slow", views.slow),
    path("atomic", views.atomic),
    path("write-then-read", views.write_then_read),
    path("save-and-wait", views.save_and_wait),
    path("from-replica", views.counted),
    path("many", views.many),
    path("closed-cursor", views.closed_cursor),
    path("save-twice", views.save_twice),
    path("call-and-save", views.call_and_save),
    path("write-in-read-only-transaction", views.write_in_read_only_transaction),
    path("write-on-replica", views.write_on_replica),
    path("visit", views.visit),
    path("raw", views.raw),
    path("pin", views.pin),
    path("api/health/", include("haop.django.urls")),
]
