"""Estimates whether a killed guest exits before the watchdog resets its host.

Once a node's lease has expired, the guard does not feed the watchdog until each killed guest on a
shared pool has exited, which includes freeing its memory. The rates are extrapolated from
docs/design/migration.md#ending-qemu-on-the-source.
"""

from __future__ import annotations

import math

_MIB_PER_SECOND = 11 * 1024
_HUGE_PAGE_MIB_PER_SECOND = 200 * 1024
_SAFETY_FACTOR = 2
_TIMEOUT_SECONDS_MAX = 600


def needed_watchdog_seconds(memory_mib: int, *, has_huge_pages: bool) -> int:
    """Return the value of ``ha.watchdog_timeout_seconds`` that lets a guest of this size exit."""
    rate = _HUGE_PAGE_MIB_PER_SECOND if has_huge_pages else _MIB_PER_SECOND
    return min(math.ceil(_SAFETY_FACTOR * memory_mib / rate), _TIMEOUT_SECONDS_MAX)
