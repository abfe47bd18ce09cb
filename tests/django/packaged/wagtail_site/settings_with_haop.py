"""The settings of Wagtail's own project template, and the kit's lines."""

import haop.django
from shopsite.settings.base import *

SECRET_KEY = "of a test"
ALLOWED_HOSTS = ["127.0.0.1"]

INSTALLED_APPS = ["haop.django", "django.contrib.sitemaps", "wagtail.contrib.sitemaps", *INSTALLED_APPS]
INSTALLED_APPS += ["django.contrib.postgres"]  # from Django 6 on, Wagtail's search on PostgreSQL needs it
MIDDLEWARE = ["haop.django.HealthCheckMiddleware", *MIDDLEWARE]
DATABASES = haop.django.databases()
ROOT_URLCONF = "urls_with_haop"
