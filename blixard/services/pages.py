"""Long lists in pages. Pure.

A page's token is the place of its last item in the list's order. So it is good at any node and for
ever, and what comes or goes between two pages shifts nothing.
"""

from __future__ import annotations

import base64
from collections.abc import Callable, Iterable
from itertools import dropwhile, islice
from typing import Protocol, TypeVar

import msgspec

from blixard.model.errors import invalid
from blixard.model.rule import NO_RULE, Rule, if_given
from blixard.model.validate import shown

T = TypeVar("T")

Place = tuple[str, int, str]
"""What a list is sorted by; no two of its items have the same."""


class Paged(Protocol):
    """A request for a list."""

    @property
    def page_size(self) -> int:
        """At most so many items; 0: all."""
        ...

    @property
    def page_token(self) -> str:
        """Of the page before; empty for the first."""
        ...


def page(
    items: Iterable[T], request: Paged, place: Callable[[T], Place], *, falling: bool = False
) -> tuple[tuple[T, ...], str]:
    """The items that a request asks for, and the token of the page after them; '' for none.

    :param items: sorted by `place`, the greatest first where `falling`.
    """
    if request.page_token:
        last = _place(request.page_token, "page_token")
        items = dropwhile(lambda one: place(one) >= last if falling else place(one) <= last, items)
    if not request.page_size:
        return tuple(items), ""
    found = tuple(islice(items, request.page_size + 1))
    if len(found) <= request.page_size:
        return found, ""
    return found[:-1], base64.urlsafe_b64encode(msgspec.msgpack.encode(place(found[-2]))).decode()


def _place(token: str, field: str) -> Place:
    try:
        return msgspec.msgpack.decode(base64.urlsafe_b64decode(token), type=Place)
    except (ValueError, msgspec.DecodeError) as error:
        raise invalid(field, f"{shown(token)} is not the next_page_token of a reply") from error


PAGED = {
    "page_size": NO_RULE._replace(keywords={"description": "At most so many; 0: all."}),
    "page_token": if_given(Rule(_place, {"description": "The `next_page_token` of a reply."})),
}
"""The rules of a request's two fields."""
