"""Prints the responses of haop.django's health routes for the project in this folder, as JSON by route."""

import json

import django
from django.conf import settings
from django.test import Client

import haop.django

if __name__ == "__main__":
    settings.configure(
        SECRET_KEY="test",
        ALLOWED_HOSTS=["*"],
        INSTALLED_APPS=["haop.django"],
        ROOT_URLCONF="haop.django.urls",
        DATABASES=haop.django.databases("."),
        HAOP_HEALTH_DETAILS=True,
        HAOP_HEALTH_SECONDS=30,
    )
    django.setup()
    print(json.dumps({route: Client().get(route).json() for route in ("/", "/live", "/ready")}))
