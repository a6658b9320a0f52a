"""Paginates lists. Does no I/O.

A page token is the sort key of the page's last item. A token is therefore valid on every node and
never expires, and items added or removed between two requests do not shift the pages.
"""

from __future__ import annotations

import base64
from collections.abc import Callable, Iterable
from itertools import dropwhile, islice
from typing import Protocol, TypeVar

import msgspec

from blixard.model.errors import invalid
from blixard.model.syntax.rule import NO_RULE, Rule, if_given
from blixard.model.syntax.validate import shown

T = TypeVar("T")

SortKey = tuple[str, int, str]
"""The sort key of an item, unique within a list."""


class PagedRequest(Protocol):
    """A request for a list."""

    @property
    def page_size(self) -> int:
        """The maximum number of items; 0 means all."""

    @property
    def page_token(self) -> str:
        """The token returned with the previous page; empty for the first page."""


def paginate(
    items: Iterable[T],
    request: PagedRequest,
    sort_key: Callable[[T], SortKey],
    *,
    descending: bool = False,
) -> tuple[tuple[T, ...], str]:
    """Return the requested page and the token for the next page ('' if there is none).

    :param items: sorted by `sort_key`, in descending order if `descending` is set.
    """
    if request.page_token:
        last = decode_page_token(request.page_token, "page_token")
        items = dropwhile(
            lambda item: sort_key(item) >= last if descending else sort_key(item) <= last, items
        )
    if not request.page_size:
        return tuple(items), ""
    page = tuple(islice(items, request.page_size + 1))
    if len(page) <= request.page_size:
        return page, ""
    return page[:-1], encode_page_token(sort_key(page[-2]))


def encode_page_token(last: SortKey) -> str:
    """Return the token of the page that follows an item."""
    return base64.urlsafe_b64encode(msgspec.msgpack.encode(last)).decode()


def decode_page_token(token: str, field: str) -> SortKey:
    """Return the sort key in a token, or raise INVALID_ARGUMENT for `field`."""
    try:
        return msgspec.msgpack.decode(base64.urlsafe_b64decode(token), type=SortKey)
    except (ValueError, msgspec.DecodeError) as error:
        raise invalid(field, f"{shown(token)} is not the next_page_token of a reply") from error


PAGE_RULES = {
    "page_size": NO_RULE._replace(
        keywords={"description": "The maximum number of items to return; 0 returns all."}
    ),
    "page_token": if_given(
        Rule(decode_page_token, {"description": "The `next_page_token` of the previous reply."})
    ),
}
"""The validation rules for the two pagination fields."""
