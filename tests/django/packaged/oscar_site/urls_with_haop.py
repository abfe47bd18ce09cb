"""Oscar's pages, the admin and the health endpoint."""

from django.apps import apps
from django.contrib import admin
from django.urls import include, path

urlpatterns = [
    path("api/health/", include("haop.django.urls")),
    path("admin/", admin.site.urls),
    path("", include(apps.get_app_config("oscar").urls[0])),
]
