"""Creates a logged-in superuser. Copied into each application."""

from typing import Any

from django.contrib.auth import BACKEND_SESSION_KEY, HASH_SESSION_KEY, SESSION_KEY, get_user_model
from django.contrib.sessions.backends.db import SessionStore


def logged_in(name: str) -> str | None:
    """Create a superuser with a session; returns the session key."""
    users: Any = get_user_model().objects
    user = users.create_superuser(name, f"{name}@example.com", "of a test")
    session = SessionStore()
    session[SESSION_KEY], session[BACKEND_SESSION_KEY] = str(user.pk), "django.contrib.auth.backends.ModelBackend"
    session[HASH_SESSION_KEY] = user.get_session_auth_hash()
    session.save()
    return session.session_key
