"""Declares the RPCs for the audit log."""

from __future__ import annotations

from difflib import get_close_matches

from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.syntax import validate as v
from blixard.model.syntax.rule import Rule
from blixard.services.audit import search
from blixard.services.audit.service import AuditService
from blixard.services.base.rpc import Rpc
from blixard.services.validation.fields import IMAGE_OWNER, SIZE


def _one_of(known: frozenset[str]) -> Rule:
    """Return a rule that accepts only '' or a known value.

    Without this rule, a typo in a filter would silently match no events.
    """

    def check(value: str, field: str) -> None:
        if value and value not in known:
            suggestions = get_close_matches(value, known, n=1) or sorted(known)[:1]
            raise invalid(
                field,
                f"{v.shown(value)} never occurs in the audit log: a valid example is "
                f"{suggestions[0]}",
            )

    return Rule(check, {"enum": ["", *sorted(known)]})


_audit = AuditService()

RPCS = (
    Rpc(
        r.ListAuditEventsRequest,
        _audit.list_audit_events,
        {
            **IMAGE_OWNER,
            "method": _one_of(search.KNOWN_METHODS),
            "result": _one_of(search.RESULTS),
            "from_index": SIZE,
        },
    ),
    Rpc(r.VerifyAuditRequest, _audit.verify_audit),
)
