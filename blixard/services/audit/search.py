"""Filters audit events by a request's criteria and the caller's tenants. Does no I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import get_args

from msgspec.structs import replace

from blixard.model import command as c
from blixard.model import requests as r
from blixard.model.audit import AuditEvent
from blixard.model.errors import Code
from blixard.schema.methods import METHODS

REFUSED = "refused"
"""The result filter that matches every result except ``ok``."""

METHODS_KNOWN = frozenset(
    {
        *(name for method in METHODS for name in (method.key, method.name)),
        *(str(body.__struct_config__.tag) for body in get_args(c.Body)),
        *("lost", "unread"),
    }
)
"""The valid values of the method filter. Events caused by daemons use the command's name."""
RESULTS = frozenset({"ok", REFUSED, "unknown", *(code.value for code in Code)})

_VM = "vm/"
_NAME = "name="
_TENANT = "tenant="


def matches(event: AuditEvent, request: r.ListAuditEventsRequest) -> bool:
    """Return whether an event passes every filter except `vm`, which `OneVm` applies."""
    until, principal, method = request.until_ms, request.principal, request.method
    return (
        event.at_ms >= request.since_ms
        and (not until or event.at_ms < until)
        and (not principal or principal in _names(event.principal))
        and (not method or method in {event.method, event.method.rpartition("/")[2]})
        and (request.tenant in {"", event.tenant} or _TENANT + request.tenant in event.fields)
        and (
            request.result in {"", event.code} or (request.result == REFUSED and event.code != "ok")
        )
    )


def shown(event: AuditEvent, tenants: Collection[str]) -> AuditEvent | None:
    """Return an event as a caller scoped to `tenants` (empty: all) sees it, or None if hidden.

    An event is visible if it concerns a resource of these tenants, a token limited to them, or a VM
    that is transferred to them. The other tenant of a transfer is redacted.
    """
    if not tenants:
        return event
    named = {field.removeprefix(_TENANT) for field in event.fields if field.startswith(_TENANT)}
    if event.tenant not in tenants and not (named and named <= set(tenants)):
        return None
    known = {_TENANT + name for name in tenants}
    fields = (f if f in known or not f.startswith(_TENANT) else "tenant" for f in event.fields)
    tenant = event.tenant if event.tenant in tenants else ""
    return replace(event, tenant=tenant, fields=tuple(fields))


def _names(principal: str) -> set[str]:
    """Return the names that match a principal: ``token:ci (operator)``, ``token:ci``, ``ci``."""
    known = principal.rpartition(" (")[0] or principal
    return {principal, known, known.partition(":")[2]}


def renames(events: Iterable[AuditEvent]) -> list[tuple[str, str]]:
    """Return the old and the new name for each rename of a VM."""
    return [
        (event.resource.removeprefix(_VM), new) for event in events if (new := _new_name(event))
    ]


class OneVm:
    """Selects the events of a VM across renames. Call `has` for every event, in order.

    :param known: all renames in the log.
    """

    def __init__(self, name: str, known: Sequence[tuple[str, str]]) -> None:
        self._asked = name
        self._now = {name}
        for old, new in reversed(known):
            if new in self._now:
                self._now = {old, name, *(self._now - {new})}

    def has(self, event: AuditEvent) -> bool:
        """Return whether the next event concerns the VM."""
        name = event.resource.removeprefix(_VM)
        if name == event.resource or name not in self._now:
            return False
        if new := _new_name(event):
            self._now = {new, self._asked, *(self._now - {name})}
        return True


def _new_name(event: AuditEvent) -> str:
    """Return the new name if the event renamed a VM, otherwise ''."""
    if event.code != "ok" or not event.resource.startswith(_VM):
        return ""
    named = (field.removeprefix(_NAME) for field in event.fields if field.startswith(_NAME))
    return next(named, "")
