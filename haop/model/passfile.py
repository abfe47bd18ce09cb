"""Lines of libpq's password file (its documentation, "The Password File")."""

from haop.model.endpoint import Endpoint


def line(place: Endpoint, user: str, password: str) -> str:
    r"""The line for one role on one server, for all databases. No wildcard host: no other server gets the password.

    >>> print(line(Endpoint("db1", 5432), "shop", "a:b\\c"))
    db1:5432:*:shop:a\:b\\c
    """
    return f"{place.host}:{place.port}:*:{_escaped(user)}:{_escaped(password)}"


def line_of_host(host: str, user: str, password: str) -> str:
    """The same for every port of a host."""
    return f"{host}:*:*:{_escaped(user)}:{_escaped(password)}"


def _escaped(word: str) -> str:
    return word.replace("\\", "\\\\").replace(":", "\\:")
