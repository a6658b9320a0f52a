"""Paginates lists. Does no I/O.

A page token is the sort key of the page's last item. It is therefore valid on every node and never
expires, and items added or removed between two requests do not shift the pages.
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
"""The sort key of an item, unique within a list."""


class Paged(Protocol):
    """A request for a list."""

    @property
    def page_size(self) -> int:
        """The maximum number of items; 0 means all."""
        ...

    @property
    def page_token(self) -> str:
        """The token returned with the previous page; empty for the first page."""
        ...


def page(
    items: Iterable[T], request: Paged, place: Callable[[T], Place], *, falling: bool = False
) -> tuple[tuple[T, ...], str]:
    """Return the requested page and the token for the next page ('' if there is none).

    :param items: sorted by `place`, in descending order if `falling` is set.
    """
    if request.page_token:
        last = _place(request.page_token, "page_token")
        items = dropwhile(
            lambda item: place(item) >= last if falling else place(item) <= last, items
        )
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
    "page_size": NO_RULE._replace(
        keywords={"description": "The maximum number of items to return; 0 returns all."}
    ),
    "page_token": if_given(
        Rule(_place, {"description": "The `next_page_token` of the previous reply."})
    ),
}
"""The validation rules for the two pagination fields."""
