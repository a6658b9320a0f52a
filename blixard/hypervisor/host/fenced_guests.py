"""Keeps a backend from calling the hypervisor for guests that the guard has frozen.

The guard is the service that freezes or kills a node's guests when the node's lease expires. A
frozen QEMU process does not answer. If calls for such a guest were allowed, each call would occupy
one of the backend's threads and one of libvirtd's workers, until none was left for the other
guests.
"""

from __future__ import annotations

from blixard.model.errors import BlixardError, Code, Reason


class FencedGuests:
    """The UUIDs of the guests that are frozen for fencing."""

    def __init__(self) -> None:
        self._uuids: frozenset[str] = frozenset()

    def __contains__(self, uuid: str) -> bool:
        return uuid in self._uuids

    def replace(self, uuids: frozenset[str]) -> frozenset[str]:
        """Set the fenced guests, and return the guests that are no longer fenced."""
        released, self._uuids = self._uuids - uuids, uuids
        return released

    def check(self, uuid: str) -> None:
        """Raise UNAVAILABLE if the guest is fenced."""
        if uuid in self._uuids:
            raise BlixardError(
                Code.UNAVAILABLE,
                f"the guest of VM {uuid} is frozen, because its node has no valid lease: the guest "
                "continues when the node reaches a quorum again, unless the VM has failed over",
                reason=Reason.GUEST_FENCED,
            )
