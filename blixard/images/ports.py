"""How images come from other nodes: what the daemon orders."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from typing import Protocol

from blixard.model.base import Value
from blixard.model.transfer import Priority, Transfer


class FetchOrder(Value, frozen=True):
    """An image that is to come to this node from others.

    :param holders: nodes that have all of it, by name.
    :param manifest_digest: as its record has it; '' asks the holders.
    :param is_confirmed: two nodes have found that manifest to be the one of `sha256`. Then chunks
        that match it are the image, and the whole need not be hashed.
    :param others: nodes that fetch it at the same time: they give what they have.
    :param near: those of `holders` and `others` to which the way is short. Where there are some,
        each part comes from afar only once, and they give it on.
    :param max_bytes_per_second: what may be taken from the network for it; None: no limit.
    """

    sha256: str
    size_bytes: int
    holders: tuple[str, ...]
    manifest_digest: str = ""
    is_confirmed: bool = False
    others: tuple[str, ...] = ()
    near: tuple[str, ...] = ()
    priority: Priority = Priority.PREFETCH
    max_bytes_per_second: int | None = None


class ImageMover(Protocol):
    """Brings images here from other nodes. Used on the event loop."""

    def fetch(self, order: FetchOrder) -> AsyncGenerator[Transfer, None]:
        """Bring an image into the store; ends when it is there.

        Says how it stands whenever that changed, some times a second. An image that is already
        being fetched is joined, and goes on when one of its callers leaves. Whoever closes the
        generator only stops listening: `cancel` ends the transfer.

        :raises BlixardError: why it could not be had: UNAVAILABLE where no node has it or could be
            reached, RESOURCE_EXHAUSTED where the disk is full, CONFLICT where it was cancelled.
        """
        ...

    def transfers(self) -> tuple[Transfer, ...]:
        """What is on its way to this node, and what ended a short time ago."""
        ...

    async def cancel(self, sha256: str) -> None:
        """End the transfer of an image, if there is one. What is here of it is kept for a while."""
        ...
