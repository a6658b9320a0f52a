"""Decides whether an import fits in the space that other imports have not reserved. No I/O."""

from __future__ import annotations

from pathlib import Path

from blixard.images.blobs.errors import no_space_error
from blixard.model.errors import BlixardError, Code


class Reservation:
    """The space of one import: ``reserved_bytes`` reserved, of which ``written_bytes`` are used."""

    def __init__(self) -> None:
        self.reserved_bytes = 0
        self.written_bytes = 0

    @property
    def pending_bytes(self) -> int:
        """The bytes reserved but not yet written."""
        return max(0, self.reserved_bytes - self.written_bytes)


class SpaceLedger:
    """The reservations of one store.

    :param max_bytes: the limit on the disk usage of all images, or None for no limit.
    """

    def __init__(self, root: Path, max_bytes: int | None) -> None:
        self._root = root
        self._max_bytes = max_bytes
        self._reservations: set[Reservation] = set()

    def extend(
        self,
        reservation: Reservation,
        needed_bytes: int,
        *,
        wanted_bytes: int = 0,
        free_bytes: int,
        used_bytes: int,
    ) -> None:
        """Enlarge a reservation. On failure, the reservation is unchanged.

        :param needed_bytes: the minimum increase.
        :param wanted_bytes: the preferred increase, granted as far as space is available.
        :param free_bytes: the current free space of the file system.
        :param used_bytes: the current disk usage of the stored images.
        :raises BlixardError: RESOURCE_EXHAUSTED.
        """
        available = free_bytes - self.pending_bytes
        if needed_bytes > available:
            raise no_space_error(self._root, needed_bytes, max(0, available))
        if self._max_bytes is not None:
            reserved = sum(other.reserved_bytes for other in self._reservations)
            remaining = self._max_bytes - used_bytes - reserved
            if needed_bytes > remaining:
                raise BlixardError(
                    Code.RESOURCE_EXHAUSTED,
                    f"the image store {self._root} is limited to {self._max_bytes} bytes: "
                    f"{needed_bytes} bytes needed, {max(0, remaining)} bytes available",
                )
            available = min(available, remaining)
        self._reservations.add(reservation)
        reservation.reserved_bytes += max(needed_bytes, min(wanted_bytes, available))

    def available_bytes(self, *, free_bytes: int, used_bytes: int) -> int:
        """Return the bytes that can still be reserved. `extend` describes the arguments."""
        remaining = free_bytes - self.pending_bytes
        if self._max_bytes is not None:
            reserved = sum(other.reserved_bytes for other in self._reservations)
            remaining = min(remaining, self._max_bytes - used_bytes - reserved)
        return max(0, remaining)

    @property
    def pending_bytes(self) -> int:
        """The bytes that all active imports have reserved but not yet written."""
        return sum(reservation.pending_bytes for reservation in self._reservations)

    def release(self, reservation: Reservation) -> None:
        """Release a reservation. Idempotent."""
        self._reservations.discard(reservation)
