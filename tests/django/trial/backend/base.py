"""A derived backend, as a project with one schema per tenant would have."""

from haop.django.postgresql import base


class DatabaseWrapper(base.DatabaseWrapper):
    """The kit's wrapper, unchanged."""
