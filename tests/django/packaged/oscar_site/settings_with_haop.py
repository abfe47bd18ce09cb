"""The settings of `startproject`, those that Oscar requires, and the kit's lines."""

import haop.django
from oscar.defaults import *
from shopsite.settings import *

ALLOWED_HOSTS = ["127.0.0.1"]
DEBUG = False

INSTALLED_APPS = [
    "haop.django",
    *INSTALLED_APPS,
    "django.contrib.sites",
    "django.contrib.flatpages",
    "oscar.config.Shop",
    *(
        f"oscar.apps.{name}.apps.{config}Config"
        for name, config in {
            "analytics": "Analytics",
            "checkout": "Checkout",
            "address": "Address",
            "shipping": "Shipping",
            "catalogue": "Catalogue",
            "catalogue.reviews": "CatalogueReviews",
            "communication": "Communication",
            "partner": "Partner",
            "basket": "Basket",
            "payment": "Payment",
            "offer": "Offer",
            "order": "Order",
            "customer": "Customer",
            "search": "Search",
            "voucher": "Voucher",
            "wishlists": "Wishlists",
            "dashboard": "Dashboard",
            "dashboard.reports": "ReportsDashboard",
            "dashboard.users": "UsersDashboard",
            "dashboard.orders": "OrdersDashboard",
            "dashboard.catalogue": "CatalogueDashboard",
            "dashboard.offers": "OffersDashboard",
            "dashboard.partners": "PartnersDashboard",
            "dashboard.pages": "PagesDashboard",
            "dashboard.ranges": "RangesDashboard",
            "dashboard.reviews": "ReviewsDashboard",
            "dashboard.vouchers": "VouchersDashboard",
            "dashboard.communications": "CommunicationsDashboard",
            "dashboard.shipping": "ShippingDashboard",
        }.items()
    ),
    "sorl.thumbnail",
    "widget_tweaks",
    "haystack",
    "treebeard",
    "django_tables2",
]
SITE_ID = 1
MIDDLEWARE = [
    "haop.django.HealthCheckMiddleware",
    *MIDDLEWARE,
    "oscar.apps.basket.middleware.BasketMiddleware",
    "django.contrib.flatpages.middleware.FlatpageFallbackMiddleware",
]
TEMPLATES[0]["OPTIONS"]["context_processors"] += [
    "oscar.apps.search.context_processors.search_form",
    "oscar.apps.checkout.context_processors.checkout",
    "oscar.apps.communication.notifications.context_processors.notifications",
    "oscar.core.context_processors.metadata",
]
AUTHENTICATION_BACKENDS = [
    "oscar.apps.customer.auth_backends.EmailBackend",
    "django.contrib.auth.backends.ModelBackend",
]
HAYSTACK_CONNECTIONS = {"default": {"ENGINE": "haystack.backends.simple_backend.SimpleEngine"}}
OSCAR_SHOP_NAME = "Shop"

DATABASES = haop.django.databases()
ROOT_URLCONF = "urls_with_haop"
