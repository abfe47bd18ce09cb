"""Compiles each generated method of a dataclass at its first use.

Python 3.11 and 3.12 compile six methods for each frozen class, one by one. That takes a quarter of a command's start,
and a command calls few of them. Later versions generate methods in another way, and are left as they are.
"""

import dataclasses
import sys
from collections.abc import Callable
from functools import partial
from types import FunctionType
from typing import Any


def install() -> None:
    """For the classes that are defined from here on. Only for haop's own process, never for an application's."""
    module = vars(dataclasses)
    if sys.version_info < (3, 13) and isinstance(module.get("_create_fn"), FunctionType):
        module["_create_fn"] = partial(_Method, module["_create_fn"])


class _Method:
    """Stands in for a method, and replaces itself with it."""

    def __init__(self, create: Callable[..., FunctionType], name: str, *arguments: Any, **options: Any) -> None:
        self.__name__ = name
        self._create = partial(create, name, *arguments, **options)
        self._function: FunctionType | None = None

    def __get__(self, instance: object, owner: type) -> Any:
        function = self._compiled()
        for each in owner.__mro__:
            if vars(each).get(self.__name__) is self:
                function.__qualname__ = f"{each.__qualname__}.{self.__name__}"
                setattr(each, self.__name__, function)
        return function.__get__(instance, owner)

    def __call__(self, instance: object) -> Any:
        """`__repr__` is called by its wrapper against recursion."""
        return self._compiled()(instance)

    def _compiled(self) -> FunctionType:
        if self._function is None:
            self._function = self._create()
        return self._function
