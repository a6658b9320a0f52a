"""Converts the outcome of a rejected command into an exception."""

from __future__ import annotations

from blixard.model.errors import BlixardError
from blixard.model.replicated.records import Outcome


def raise_if_refused(outcome: Outcome) -> Outcome:
    """Return the outcome of a successful command.

    :raises BlixardError: if it was rejected.
    """
    if outcome.code is not None:
        raise BlixardError(
            outcome.code, outcome.message, field=outcome.field, reason=outcome.reason or ""
        )
    return outcome
