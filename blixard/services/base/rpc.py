"""Defines `Rpc`, with which each subpackage of `blixard.services` declares its RPCs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, Generic, TypeVar

from blixard.model.base import Value
from blixard.model.syntax.rule import Rule
from blixard.services.base.context import CallContext

RequestT = TypeVar("RequestT", bound=Value)
ServiceT = TypeVar("ServiceT")
Handler = Callable[[CallContext, RequestT], Any]


@dataclass(frozen=True)
class BoundHandler(Generic[RequestT]):
    """A handler that is a method of a service object. Each node has its own service objects."""

    service: type
    select: Callable[[Any], Handler[RequestT]]


def bound(
    service: type[ServiceT], select: Callable[[ServiceT], Handler[RequestT]]
) -> BoundHandler[RequestT]:
    """Declare a handler that is a method of a service object.

    `blixard.services.registry.build_handlers` creates the service object later.
    """
    return BoundHandler(service, select)


@dataclass(frozen=True)
class Rpc(Generic[RequestT]):
    """The server side of one API method: its handler and its validation.

    `request` is the request's class, which identifies the method in `blixard.schema.methods`.

    - `fields`: the rule for each field, used for validation and for the OpenAPI document. A field
      that accepts any value of its type needs no rule.
    - `check`: validates the rules that span several fields, after the rules in `fields`.
    """

    request: type[RequestT]
    handler: Handler[RequestT] | BoundHandler[RequestT]
    fields: Mapping[str, Rule] = field(default_factory=dict)
    _: KW_ONLY
    check: Callable[[RequestT], object] | None = None
