"""Tracks other nodes' addresses, from the replicated table and from their own announcements.

The members table in the replicated cluster state lists each node's address. A node whose address
has changed cannot always update the table. An update needs a quorum, and the cluster may have no
quorum while that node is unreachable. The node can still connect to the others, authenticate with
its certificate, and announce its new address.

The table can also list standby addresses on other networks. `blixard.transport.strategy.addresses`
selects one of them while the preferred address fails.
"""

from __future__ import annotations

from collections.abc import Callable


class AddressBook:
    """Addresses (``HOST:PORT``) by node number.

    A node can have a registered address (from the table) and an announced address. The newer
    address is tried first. If that attempt fails, the other address is tried. `on_unregistered` is
    called when a node was reached at an address that the table does not list.

    :param registered: returns a node's address in the replicated table, or '' if there is none.
    :param standby: returns a node's standby addresses in the replicated table.
    """

    def __init__(
        self,
        registered: Callable[[int], str],
        standby: Callable[[int], tuple[str, ...]] = lambda member: (),
    ) -> None:
        self._standby = standby
        self._selected_standby: dict[int, str] = {}
        self.on_unregistered: Callable[[], None] = lambda: None
        self._confirmed: dict[int, str] = {}
        self._registered = registered
        self._last_registered: dict[int, str] = {}
        self._announced: dict[int, str] = {}
        self._prefer_announced: set[int] = set()
        """The nodes for which the announced address is currently preferred."""

    def find(self, member: int) -> str:
        """Return the address at which to try a node now, or '' if none is known."""
        return self._standby_in_use(member) or self._preferred(member)

    def candidates(self, member: int) -> tuple[str, ...]:
        """Return a node's preferred address, followed by its standby addresses."""
        return tuple(dict.fromkeys((self._preferred(member), *self._standby(member))))

    def select(self, member: int, address: str) -> None:
        """Use this one of the node's `candidates` from now on."""
        if address == self._preferred(member):
            self._selected_standby.pop(member, None)
        else:
            self._selected_standby[member] = address

    def standby_addresses_in_use(self) -> dict[int, str]:
        """Return the standby addresses that replace a preferred address, by node number."""
        return {
            member: address
            for member in tuple(self._selected_standby)
            if (address := self._standby_in_use(member))
        }

    def record_announced(self, member: int, address: str) -> None:
        """Record an address announced by the authenticated node or by an administrator."""
        if address:
            # Read the table now, so that its current entry counts as older than this address.
            self._refresh_registered(member)
            self._announced[member] = address
            self._prefer_announced.add(member)

    def record_unreachable(self, member: int, address: str) -> None:
        """Record that the node was not found at `address`, and switch to the other address."""
        if member in self._announced and self._preferred(member) == address:
            self._prefer_announced ^= {member}

    def record_reached(self, member: int, address: str) -> None:
        """Record that the node was reached and authenticated at `address`."""
        self._confirmed[member] = address
        if member in self.unregistered_addresses():
            self.on_unregistered()

    def unregistered_addresses(self) -> dict[int, str]:
        """Return the announced addresses that work but are not in the table, by node number.

        These addresses should be added to the table, because nodes that received no announcement
        may have no other way to learn them.
        """
        return {
            member: address
            for member, address in self._confirmed.items()
            if address != self._refresh_registered(member)
            and member in self._prefer_announced
            and address == self._announced[member]
        }

    def forget(self, member: int) -> None:
        """Discard the addresses of a removed node."""
        self._confirmed.pop(member, None)
        self._last_registered.pop(member, None)
        self._announced.pop(member, None)
        self._prefer_announced.discard(member)
        self._selected_standby.pop(member, None)

    def _preferred(self, member: int) -> str:
        registered = self._refresh_registered(member)
        announced = self._announced.get(member, "")
        return (
            announced
            if announced and (member in self._prefer_announced or not registered)
            else registered
        )

    def _standby_in_use(self, member: int) -> str:
        selected = self._selected_standby.get(member, "")
        if selected and selected not in self.candidates(member)[1:]:
            del self._selected_standby[member]
            return ""
        return selected

    def _refresh_registered(self, member: int) -> str:
        registered = self._registered(member)
        if self._last_registered.get(member, registered) != registered:
            # The table has been updated since the announcement.
            self._prefer_announced.discard(member)
        self._last_registered[member] = registered
        return registered
