"""Refuses excess calls while the node's processor cannot keep up with its requests."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from blixard.aiokit.pacing import current_pacer
from blixard.model.errors import BlixardError, Code, Reason
from blixard.schema.methods import Effect, Kind
from blixard.services.base.call import Call

BACKLOG_SECONDS_MAX = 2.0
"""A node is overloaded while any work has waited this long for the processor."""

CALLS_ALWAYS_ADMITTED = 8
"""The concurrent calls of one method by one caller that an overloaded node still admits."""

RETRY_SECONDS = 1.0


class LoadShedder:
    """Counts the calls in progress.

    The backlog decides, and not the number of calls alone: calls that wait for a hung mount cost no
    processor time, and must not lock an administrator out.
    """

    def __init__(self, node: str) -> None:
        self._node = node
        self._in_progress: Counter[tuple[str, str, str]] = Counter()

    @contextmanager
    def admit(self, call: Call) -> Iterator[None]:
        """Count the call while it is in progress.

        :raises BlixardError: RESOURCE_EXHAUSTED with `retry_after`. Clients retry that error,
            as they do for a rate limit.
        """
        key = (call.principal.kind, call.principal.name, call.method.key)
        if (
            self._in_progress[key] >= CALLS_ALWAYS_ADMITTED
            and _is_retried(call)
            and current_pacer().backlog_seconds() > BACKLOG_SECONDS_MAX
        ):
            raise BlixardError(
                Code.RESOURCE_EXHAUSTED,
                f"node {self._node} is overloaded, and {call.principal.describe()} already has "
                f"{self._in_progress[key]} calls of {call.method.key} in progress there: try "
                "again, or make fewer calls at a time",
                retry_after=RETRY_SECONDS,
                reason=Reason.OVERLOADED,
            )
        self._in_progress[key] += 1
        try:
            yield
        finally:
            self._in_progress[key] -= 1
            if not self._in_progress[key]:
                del self._in_progress[key]


def _is_retried(call: Call) -> bool:
    """Return whether the caller repeats a refused call without losing work."""
    method = call.method
    return (
        call.principal.kind not in {"node", "local"}
        and method.kind is Kind.UNARY
        and method.effect is not Effect.LOCAL
        and not method.waits
    )
