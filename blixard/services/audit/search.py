"""Filters audit events by a request's criteria and the caller's tenants. Does no I/O."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Collection, Sequence
from itertools import chain
from typing import get_args

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.audit import ATTEMPTED, AuditEvent
from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.schema.methods import METHODS, PREDECESSORS
from blixard.security.audit.index import Attributes

REFUSED = "refused"
"""The result filter that matches every error code."""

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
RESULTS = frozenset({"ok", ATTEMPTED, REFUSED, "unknown", *(code.value for code in Code)})
LIMIT_MAX = 10_000
NEWEST_FIRST_LIMIT = 1000
"""The default limit for `newest_first`, needed because the result is collected in memory."""

_VM_PREFIX = "vm/"
_NAME_PREFIX = "name="
_TENANT_PREFIX = "tenant="


def matches(event: AuditEvent, request: r.ListAuditEventsRequest) -> bool:
    """Return whether an event passes every filter except `vm`, which `VmEventFilter` applies."""
    is_in_period = request.since_ms <= event.at_ms < (request.until_ms or math.inf)
    return is_in_period and has_attributes(Attributes.of(event), request)


def has_attributes(found: Attributes, request: r.ListAuditEventsRequest) -> bool:
    """Apply the filters for the principal, the method, the tenant and the result."""
    principal, method, tenant = request.principal, request.method, request.tenant
    return (
        (not principal or principal in _principal_names(found.principal))
        and (
            method in {"", found.method, found.method.rpartition("/")[2]}
            or method.rpartition("/")[2] in found.actions
        )
        and (tenant in {"", found.tenant} or _TENANT_PREFIX + tenant in found.tenant_fields)
        and (
            request.result in {"", found.code}
            or (request.result == REFUSED and found.code not in {"ok", ATTEMPTED})
        )
    )


def may_be_visible(found: Attributes, tenants: Collection[str]) -> bool:
    """Return whether `scope_event` shows the records with these attributes."""
    sample = AuditEvent(tenant=found.tenant, fields=found.tenant_fields)
    return scope_event(sample, tenants) is not None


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
    if event.tenant in tenants:
        return replace(event, fields=tuple(fields))
    return replace(event, tenant="", fields=tuple(fields), changes=())


def _principal_names(principal: str) -> set[str]:
    """Return the filter values that match a principal.

    For example, ``token:ci (operator)`` is also matched by ``token:ci`` and by ``ci``.
    """
    without_role = principal.rpartition(" (")[0] or principal
    return {principal, without_role, without_role.partition(":")[2]}


class VmEventFilter:
    """Selects the events of a VM across renames.

    :param renames: the log's events that may have renamed a VM, oldest first.
    """

    def __init__(self, name: str, renames: Sequence[AuditEvent]) -> None:
        name = name.removeprefix(_VM_PREFIX)  # as a record shows it
        steps = [
            (event, event.resource.removeprefix(_VM_PREFIX), new)
            for event in renames
            if (new := new_vm_name(event))
        ]
        names = {name}
        for _, old, new in reversed(steps):
            if new in names:
                names = {old, name, *(names - {new})}
        self._changed_at: list[tuple[int, float]] = []
        self._names = [names]
        for event, old, new in steps:
            if old in names:
                names = {new, name, *(names - {old})}
                self._changed_at.append(_position(event))
                self._names.append(names)

    @property
    def resources(self) -> set[str]:
        """All resource names that the VM has had."""
        return {_VM_PREFIX + name for names in self._names for name in names}

    def matches(self, event: AuditEvent) -> bool:
        """Return whether the event concerns the VM."""
        names = self._names[bisect_left(self._changed_at, _position(event))]
        return event.resource in {_VM_PREFIX + name for name in names}


def _position(event: AuditEvent) -> tuple[int, float]:
    """A denied call has no log index, and follows the changes of the same millisecond."""
    return event.at_ms, event.index or math.inf


def new_vm_name(event: AuditEvent) -> str:
    """Return the new name if the event renamed a VM, otherwise ''."""
    if event.code != "ok" or not event.resource.startswith(_VM_PREFIX):
        return ""
    new_names = (
        field.removeprefix(_NAME_PREFIX) for field in event.fields if field.startswith(_NAME_PREFIX)
    )
    return next(new_names, "")
