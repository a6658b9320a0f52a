"""Filters audit events by a request's criteria and the caller's tenants. Does no I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from itertools import chain
from typing import get_args

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.audit import AuditEvent
from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.schema.methods import METHODS, PREDECESSORS

REFUSED = "refused"
"""The result filter that matches every result except ``ok``."""

KNOWN_METHODS = frozenset(
    {
        *(name for method in METHODS for name in (method.key, method.name)),
        *(name for key in chain(*PREDECESSORS.values()) for name in (key, key.partition("/")[2])),
        *(str(body.__struct_config__.tag) for body in get_args(c.Body)),
        *("lost", "unread"),
    }
)
"""The valid values of the method filter.

Some events are caused by blixardd itself and not by an API call. The method of such an event is the
name of the command that blixardd committed.
"""
RESULTS = frozenset({"ok", REFUSED, "unknown", *(code.value for code in Code)})
LIMIT_MAX = 10_000
NEWEST_FIRST_LIMIT = 1000
"""The default limit for `newest_first`, needed because the result is collected in memory."""

_VM_PREFIX = "vm/"
_NAME_PREFIX = "name="
_TENANT_PREFIX = "tenant="


def matches(event: AuditEvent, request: r.ListAuditEventsRequest) -> bool:
    """Return whether an event passes every filter except `vm`, which `VmEventFilter` applies."""
    until, principal, method = request.until_ms, request.principal, request.method
    return (
        event.at_ms >= request.since_ms
        and (not until or event.at_ms < until)
        and (not principal or principal in _principal_names(event.principal))
        and (not method or method in {event.method, event.method.rpartition("/")[2]})
        and (
            request.tenant in {"", event.tenant} or _TENANT_PREFIX + request.tenant in event.fields
        )
        and (
            request.result in {"", event.code} or (request.result == REFUSED and event.code != "ok")
        )
    )


def limit_of(request: r.ListAuditEventsRequest) -> int | None:
    """Return the maximum number of events to list, or None if there is no limit."""
    return request.limit or (NEWEST_FIRST_LIMIT if request.newest_first else None)


def scope_event(event: AuditEvent, tenants: Collection[str]) -> AuditEvent | None:
    """Return the event as it appears to a caller with these tenants, or None if it is hidden.

    If `tenants` is empty, the caller sees everything. Otherwise an event is visible if it concerns
    a resource of these tenants, a token limited to them, or a VM that is transferred to them. In
    the event for a transfer, the old or new tenant is redacted if it is not in `tenants`.
    """
    if not tenants:
        return event
    event_tenants = {
        field.removeprefix(_TENANT_PREFIX)
        for field in event.fields
        if field.startswith(_TENANT_PREFIX)
    }
    if event.tenant not in tenants and not (event_tenants and event_tenants <= set(tenants)):
        return None
    visible_fields = {_TENANT_PREFIX + name for name in tenants}
    fields = (
        f if f in visible_fields or not f.startswith(_TENANT_PREFIX) else "tenant"
        for f in event.fields
    )
    tenant = event.tenant if event.tenant in tenants else ""
    return replace(event, tenant=tenant, fields=tuple(fields))


def _principal_names(principal: str) -> set[str]:
    """Return the filter values that match a principal.

    For example, ``token:ci (operator)`` is also matched by ``token:ci`` and by ``ci``.
    """
    without_role = principal.rpartition(" (")[0] or principal
    return {principal, without_role, without_role.partition(":")[2]}


def find_renames(events: Iterable[AuditEvent]) -> list[tuple[str, str]]:
    """Return the old and the new name for each rename of a VM."""
    return [
        (event.resource.removeprefix(_VM_PREFIX), new)
        for event in events
        if (new := new_vm_name(event))
    ]


class VmEventFilter:
    """Selects the events of a VM across renames. Call `matches` for every event, in order.

    :param known_renames: all renames in the log.
    """

    def __init__(self, name: str, known_renames: Sequence[tuple[str, str]]) -> None:
        self._requested_name = name
        self._current_names = {name}
        for old, new in reversed(known_renames):
            if new in self._current_names:
                self._current_names = {old, name, *(self._current_names - {new})}

    def matches(self, event: AuditEvent) -> bool:
        """Return whether the next event concerns the VM."""
        name = event.resource.removeprefix(_VM_PREFIX)
        if name == event.resource or name not in self._current_names:
            return False
        if new := new_vm_name(event):
            self._current_names = {new, self._requested_name, *(self._current_names - {name})}
        return True


def new_vm_name(event: AuditEvent) -> str:
    """Return the new name if the event renamed a VM, otherwise ''."""
    if event.code != "ok" or not event.resource.startswith(_VM_PREFIX):
        return ""
    new_names = (
        field.removeprefix(_NAME_PREFIX) for field in event.fields if field.startswith(_NAME_PREFIX)
    )
    return next(new_names, "")
