"""Declares the RPCs for the audit log."""

from __future__ import annotations

from difflib import get_close_matches

from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.syntax import validate as v
from blixard.model.syntax.rule import Rule
from blixard.services.audit import search, vm_history
from blixard.services.audit.service import AuditService
from blixard.services.base.rpc import Rpc
from blixard.services.validation.fields import IMAGE_OWNER, NAME, SIZE


def _one_of(known: frozenset[str]) -> Rule:
    """Return a rule that accepts only '' or a known value.

    Without this rule, a typo in a filter would silently match no events.
    """

    def check(value: str, field: str) -> None:
        if value and value not in known:
            # A command such as delete_vm finds only the daemons' own changes, so prefer DeleteVm.
            names = {name.lower().replace("_", ""): name for name in sorted(known, reverse=True)}
            closest = get_close_matches(value.lower().replace("_", ""), names, n=1)
            suggestions = [names[key] for key in closest] or sorted(known)[:1]
            raise invalid(
                field,
                f"{v.shown(value)} never occurs in the audit log: a valid example is "
                f"{suggestions[0]}",
            )

    return Rule(check, {"enum": ["", *sorted(known)]})


def _check_limit(value: int, field: str) -> None:
    if not 0 <= value <= search.LIMIT_MAX:
        raise invalid(field, f"{value} is out of range: the limit is 0 to {search.LIMIT_MAX}")


_LIMIT = Rule(_check_limit, {"minimum": 0, "maximum": search.LIMIT_MAX})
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
            "limit": _LIMIT,
        },
    ),
    Rpc(
        r.ListVmEventsRequest,
        vm_history.list_vm_events,
        {**NAME, "limit": _LIMIT, "before_index": SIZE},
    ),
    Rpc(r.VerifyAuditRequest, _audit.verify_audit),
)
