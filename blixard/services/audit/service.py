"""Implements AuditService, and records denied calls in the audit log."""

from __future__ import annotations

import re
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from itertools import islice
from typing import TypeVar

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.model import requests as r
from blixard.model.audit import CHANGES, DENIED, DRY_RUN, UNAUTHENTICATED_PRINCIPAL, AuditEvent
from blixard.model.audit_actions import RENAME_VM, actions_of
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import ImageRecord, VmRecord
from blixard.model.syntax import validate
from blixard.model.tenant import SHARED
from blixard.model.volume import VolumeRecord
from blixard.schema.methods import BY_KEY, Effect, Routing
from blixard.security.audit.chain import BrokenChain
from blixard.security.audit.index import Attributes, Query
from blixard.security.audit.trail import CHAIN_NAMES, AuditTrail
from blixard.services.audit.search import (
    VmEventFilter,
    has_attributes,
    limit_of,
    matches,
    may_be_visible,
    scope_event,
)
from blixard.services.base.call import Call
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.base.resources import (
    SUBJECT_FIELD,
    audit_resource,
    named_records,
    record_name,
)
from blixard.state.cluster import ClusterState

T = TypeVar("T")

_BATCH_SIZE = 256
_SERVICE_RESOURCE_KINDS = {
    "VmService": "vm",
    "UsageService": "vm",
    "VolumeService": "volume",
    "VmImageService": "image",
    "TokenService": "token",
    "SessionService": "session",
    "ClusterService": "member",
    "MemberService": "member",
    "ProblemService": "node",
    "PolicyService": "policy",
    "QuotaService": "quota",
    "PoolService": "pool",
    "BackupScheduleService": "schedule",
    "OffsiteCopyService": "offsite-copy",
    "NetworkService": "network",
    "DeviceService": "device-class",
    "SecurityGroupService": "security-group",
    "NotificationService": "notification-target",
}
_RECORD_RESOURCE_KINDS = {VmRecord: "vm", VolumeRecord: "volume", ImageRecord: "image"}
_SAFE_NAME = re.compile(r"[A-Za-z0-9._:-]{1,200}")


class AuditService:
    """Reads the audit log of this node."""

    async def list_audit_events(
        self, ctx: CallContext, request: r.ListAuditEventsRequest
    ) -> AsyncIterator[r.ListAuditEventsReply]:
        """Stream the audit events that match every filter, in time order or newest first.

        If another node forwarded the call, send only this node's denials. The other events are
        committed changes. Every node records those, so the forwarding node reads them from its own
        audit log.
        """
        audit, tenants = ctx.node_ctx.audit, ctx.call.principal.tenants
        await in_thread(lambda: read_audit_log(audit.flush_all))
        chains = (DENIED,) if ctx.call.entry_node else CHAIN_NAMES
        events = _matching_events(audit, request, tenants, chains)
        while batch := await in_thread(lambda: read_audit_log(lambda: _next_batch(events))):
            for event in filter(None, batch):
                yield r.ListAuditEventsReply(event=event)

    async def verify_audit(
        self, ctx: CallContext, request: r.VerifyAuditRequest
    ) -> r.VerifyAuditReply:
        """Verify the hash chains of changes and of denials. Report the first bad record of each."""
        chains = await in_thread(lambda: read_audit_log(ctx.node_ctx.audit.verify))
        return r.VerifyAuditReply(whole=not any(chain.problem for chain in chains), chains=chains)


def _matching_events(
    audit: AuditTrail,
    request: r.ListAuditEventsRequest,
    tenants: tuple[str, ...],
    chains: Sequence[str],
) -> Iterator[AuditEvent | None]:
    """Yield the events to list, and None for each skipped event. Blocking.

    `list_audit_events` reads in batches and can be cancelled only between batches. Each None counts
    toward the size of a batch. Without the Nones, a filter that matches few events would let a
    cancelled call read the rest of the log in a single batch.
    """
    limit, count = limit_of(request), 0
    vm_filter = VmEventFilter(request.vm, _renames(audit, tenants)) if request.vm else None
    # `from_index` reads on from a position in the log, so its newest records are the last ones.
    newest: deque[AuditEvent] = deque(maxlen=limit)
    for found in _candidates(audit, request, tenants, chains, vm_filter):
        event = scope_event(found, tenants)
        is_of_vm = vm_filter is None or vm_filter.matches(found)
        if not (event and is_of_vm and event.chain in chains and matches(event, request)):
            yield None
        elif request.newest_first and request.from_index:
            newest.append(with_actions(event))
            yield None
        else:
            yield with_actions(event)
            if (count := count + 1) == limit:
                return
    yield from reversed(newest)


def _candidates(
    audit: AuditTrail,
    request: r.ListAuditEventsRequest,
    tenants: tuple[str, ...],
    chains: Sequence[str],
    vm_filter: VmEventFilter | None,
) -> Iterator[AuditEvent]:
    """Return the records that may match, from the cheapest source. Blocking."""
    if request.from_index:
        return audit.changes_from(request.from_index)
    if not tenants and replace(request, newest_first=False, limit=0) == r.ListAuditEventsRequest():
        return audit.read_backwards(chains) if request.newest_first else audit.read()

    @cache
    def accepts(found: Attributes) -> bool:
        return has_attributes(found, request) and may_be_visible(found, tenants)

    resources = None if vm_filter is None else vm_filter.resources
    query = Query(accepts, resources, request.since_ms, request.until_ms)
    return audit.search(query, chains, newest_first=request.newest_first)


def _renames(audit: AuditTrail, tenants: tuple[str, ...]) -> list[AuditEvent]:
    query = Query(lambda found: RENAME_VM in found.actions and may_be_visible(found, tenants))
    return list(audit.search(query, (CHANGES,)))


def with_actions(event: AuditEvent) -> AuditEvent:
    """Return a stored record as the API lists it."""
    return replace(event, actions=actions_of(event))


def _next_batch(events: Iterator[T]) -> list[T]:
    return list(islice(events, _BATCH_SIZE))


def read_audit_log(step: Callable[[], T]) -> T:
    """Run a step that reads the audit log, and translate its errors. Blocking."""
    try:
        return step()
    except BrokenChain as error:
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"the audit log is corrupt: {error}; see VerifyAudit"
        ) from error
    except OSError as error:
        raise BlixardError(
            Code.UNAVAILABLE, f"the audit log cannot be read or written: {error}"
        ) from error


def record_denied(node_ctx: NodeContext, call: Call, error: BlixardError) -> None:
    """Record a denied call in the audit log.

    A denied request for a change is always recorded. A denied read is recorded if it names another
    tenant, if it concerns backups, or if it concerns an existing resource in a cluster with
    policies.
    """
    existing = audit_resource(call, node_ctx.state)
    resource = _resource_name(call) if existing is None else f"{existing.kind}/{existing.name}"
    tenant = "" if existing is None else existing.tenant
    if call.method.effect is not Effect.READ:
        node_ctx.audit.record_denial(_denial_event(node_ctx, call, resource, tenant, error.code))
    elif foreign_tenant := _out_of_scope_tenant(call):
        node_ctx.audit.record_denied_read(
            _denial_event(node_ctx, call, _resource_name(call), foreign_tenant, error.code)
        )
    elif call.backups or (existing is not None and node_ctx.state.policies):
        node_ctx.audit.record_denied_read(
            _denial_event(node_ctx, call, resource, tenant, error.code)
        )


def record_start_without_quorum(node_ctx: NodeContext, call: Call, vm: VmRecord) -> None:
    """Record in this node's audit log that a VM was started without quorum.

    The start is not a denial, and has the result "ok". It is stored with the denials because the
    chain of changes holds only committed entries. The consensus log is updated later.
    """
    event = _denial_event(node_ctx, call, f"vm/{vm.name}", vm.owner, Code.UNAVAILABLE)
    node_ctx.audit.record_denial(replace(event, fields=("started alone",), code="ok"))


def record_diagnostics(node_ctx: NodeContext, call: Call) -> None:
    """Record that a caller read this node's settings and logs.

    The record is stored with the denials, because that chain can be written without quorum.
    """
    event = _denial_event(node_ctx, call, f"node/{node_ctx.node}", "", Code.UNAVAILABLE)
    node_ctx.audit.record_denial(replace(event, code="ok"))


def record_local_change(
    node_ctx: NodeContext, call: Call, resource: str, fields: tuple[str, ...]
) -> None:
    """Record a change that has no log entry, in the same chain as `record_diagnostics`."""
    event = _denial_event(node_ctx, call, resource, "", Code.UNAVAILABLE)
    node_ctx.audit.record_denial(replace(event, code="ok", fields=fields))


@contextmanager
def recording_outcome(
    ctx: CallContext, resource: str, tenant: str = "", fields: Sequence[str] = ()
) -> Iterator[list[str]]:
    """Record how the work of a call ends, after a command has recorded the attempt.

    The record is stored with the denials, so that it needs no quorum. Yields the record's fields,
    to which the work can add its result.
    """
    details, code = list(fields), "unknown"  # if the caller leaves, the work may still go on
    try:
        yield details
        code = "ok"
    except BlixardError as error:
        code = error.code.value
        raise
    finally:
        event = _denial_event(ctx.node_ctx, ctx.call, resource, tenant, Code.UNAVAILABLE)
        ctx.node_ctx.audit.record_denial(replace(event, code=code, fields=tuple(details)))


def record_cross_tenant_access(
    node_ctx: NodeContext, call: Call, visible_state: ClusterState
) -> None:
    """Record attempts to access other tenants' resources.

    For such a resource, the caller gets NOT_FOUND and not PERMISSION_DENIED. The code that records
    denials therefore does not see the attempt.

    :param visible_state: the state, scoped to the caller's tenants.
    """
    if not call.principal.tenants or (call.entry_node and call.method.where is Routing.EVERY):
        return
    is_read = call.method.effect is Effect.READ
    record_event = node_ctx.audit.record_denied_read if is_read else node_ctx.audit.record_denial
    if is_read and (foreign_tenant := _out_of_scope_tenant(call)):
        record_event(
            _denial_event(
                node_ctx, call, _resource_name(call), foreign_tenant, Code.PERMISSION_DENIED
            )
        )
    if is_read and SUBJECT_FIELD in named_records(call, visible_state):
        return
    visible = {*call.principal.tenants, SHARED}
    others = {
        field: candidate
        for field, candidate in named_records(call, node_ctx.state).items()
        if candidate.owner not in visible
    }
    # An image name without a version can match both another tenant's image and an image that the
    # caller can see. Record nothing in that case.
    visible_records = named_records(call, visible_state) if others else {}
    for part, record in others.items():
        if part not in visible_records:
            resource = f"{_RECORD_RESOURCE_KINDS[type(record)]}/{record_name(record)}"
            record_event(
                _denial_event(node_ctx, call, resource, record.owner, Code.PERMISSION_DENIED)
            )


def _out_of_scope_tenant(call: Call) -> str:
    """Return the tenant that a call names if it is outside the caller's scope, otherwise ''."""
    requested, caller_tenants = str(getattr(call.request, "tenant", "")), call.principal.tenants
    return (
        requested
        if caller_tenants
        and requested not in {"", SHARED, *caller_tenants}
        and _SAFE_NAME.fullmatch(requested)
        else ""
    )


def _denial_event(
    node_ctx: NodeContext, call: Call, resource: str, tenant: str, code: Code
) -> AuditEvent:
    return AuditEvent(
        at_ms=node_ctx.now_ms(),
        principal=call.principal.describe(),
        caller=call.caller if validate.is_caller(call.caller) else "",
        method=call.method.key,
        resource=resource,
        fields=(DRY_RUN,) if getattr(call.request, "dry_run", False) else (),
        code=code.value,
        node=node_ctx.node,
        tenant=tenant,
        address=call.address,
    )


def record_unauthenticated(node_ctx: NodeContext, transport: str, key: str, code: str) -> None:
    """Record a call that failed authentication, unless its method is read-only.

    Nothing that the unauthenticated caller sent is written to the log.
    """
    method = BY_KEY.get(key)
    if code != Code.UNAUTHENTICATED.value or method is None or method.effect is Effect.READ:
        return
    node_ctx.audit.record_denial(
        AuditEvent(
            at_ms=node_ctx.now_ms(),
            principal=f"{UNAUTHENTICATED_PRINCIPAL} ({transport})",
            method=key,
            code=code,
            node=node_ctx.node,
        )
    )


def _resource_name(call: Call) -> str:
    """Return the call's resource as ``KIND/NAME``.

    The request has not been validated yet, so the name is omitted unless it is safe to log.
    """
    kind = _SERVICE_RESOURCE_KINDS.get(call.method.service, "")
    spec = getattr(call.request, "spec", call.request)
    fields = ("tenant",) if kind == "quota" else ("name", "vm_name", "id")
    named = (getattr(spec, field, "") for field in fields)
    name = str(next(filter(None, named), ""))
    if kind == "image":
        name = f"{name}:{getattr(spec, 'version', '')}"
    return f"{kind}/{name}" if kind and _SAFE_NAME.fullmatch(name) else kind
