"""Settings with the kit; with the variable PLAIN, those of plain Django."""

import json
import os

import haop.django

SECRET_KEY = "of the tests"
APPS = ["django.contrib.contenttypes", "django.contrib.auth", "django.contrib.sessions", "tests.django.contract"]
DATABASES = haop.django.databases()
PLAIN_DATABASE = {**DATABASES["default"], "ENGINE": "django.db.backends.postgresql", "TEST": {}}
DATABASES["legacy"] = {**PLAIN_DATABASE, "NAME": "legacy"}
if "PLAIN" in os.environ:
    INSTALLED_APPS = APPS
    DATABASES["default"] = PLAIN_DATABASE
    del DATABASES["replica"]
else:
    INSTALLED_APPS = ["haop.django", *APPS]
    MIDDLEWARE = ["haop.django.HealthCheckMiddleware"]
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
USE_TZ = True
globals().update(json.loads(os.environ.get("TRIAL_SETTINGS", "{}")))
