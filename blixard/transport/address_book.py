"""Tracks other nodes' addresses, from the replicated table and from their own announcements.

A node whose address has changed cannot always update the table, because an update needs a quorum,
which may need that node's vote. The node can still connect to the others, authenticate with its
certificate, and announce its new address.
"""

from __future__ import annotations

from collections.abc import Callable


class AddressBook:
    """Addresses (``HOST:PORT``) by node number.

    The newer of the listed and the announced address is tried first, and the other after a failure.
    `on_stray` is called when a node was reached at an address that the table does not list.

    :param listed: returns a node's address in the replicated table, or '' if there is none.
    """

    def __init__(self, listed: Callable[[int], str]) -> None:
        self.on_stray: Callable[[], None] = lambda: None
        self._met: dict[int, str] = {}
        self._listed = listed
        self._seen: dict[int, str] = {}
        self._said: dict[int, str] = {}
        self._as_said: set[int] = set()
        """The nodes for which the announced address is currently preferred."""

    def find(self, member: int) -> str:
        """Return the address at which to try a node now, or '' if none is known."""
        listed = self._newest(member)
        announced = self._said.get(member, "")
        return announced if announced and (member in self._as_said or not listed) else listed

    def heard(self, member: int, address: str) -> None:
        """Record an address announced by the authenticated node or by an administrator."""
        if address:
            self._newest(member)  # mark the table's current entry as older than this address
            self._said[member] = address
            self._as_said.add(member)

    def absent(self, member: int, address: str) -> None:
        """Record that the node was not found at `address`, and switch to the other address."""
        if member in self._said and self.find(member) == address:
            self._as_said ^= {member}

    def met(self, member: int, address: str) -> None:
        """Record that the node was reached and authenticated at `address`."""
        self._met[member] = address
        if member in self.strays():
            self.on_stray()

    def strays(self) -> dict[int, str]:
        """Return the nodes that were reached at an announced address that the table lacks.

        Other nodes may be unable to reach these nodes, or to learn their addresses in another way.
        """
        return {
            member: address
            for member, address in self._met.items()
            if address != self._newest(member)
            and member in self._as_said
            and address == self._said[member]
        }

    def forget(self, member: int) -> None:
        """Discard the addresses of a removed node."""
        self._met.pop(member, None)
        self._seen.pop(member, None)
        self._said.pop(member, None)
        self._as_said.discard(member)

    def _newest(self, member: int) -> str:
        listed = self._listed(member)
        if self._seen.get(member, listed) != listed:
            self._as_said.discard(member)  # the table has been updated since the announcement
        self._seen[member] = listed
        return listed
