"""The sizes of the cases."""

from __future__ import annotations

from dataclasses import dataclass

from tests.system.lab.ha.cluster import EXPIRY_SECONDS

HOLD_SECONDS = 2 * EXPIRY_SECONDS
"""How long a fault lasts by default if it only has to outlast a lease's expiry."""


@dataclass(frozen=True)
class Options:
    """`full` gives each fault the duration of the failure that its case reproduces."""

    full: bool = False
    guests: int = 50

    def hold_seconds(self, full_seconds: int) -> int:
        """Return the duration of a fault that lasts `full_seconds` in a full run."""
        return full_seconds if self.full else HOLD_SECONDS
