"""Implements AuditService, and records denied calls in the audit log."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from itertools import islice
from typing import TypeVar

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.model import requests as r
from blixard.model import validate
from blixard.model.audit import DENIED, AuditEvent
from blixard.model.errors import BlixardError, Code
from blixard.model.record import ImageRecord, VmRecord
from blixard.model.tenant import SHARED
from blixard.model.volume import VolumeRecord
from blixard.schema.methods import BY_KEY, Effect, Where
from blixard.security.audit.chain import Broken
from blixard.security.audit.trail import Trail
from blixard.services.audit.search import OneVm, matches, renames, shown
from blixard.services.base.call import Call
from blixard.services.base.context import Request
from blixard.services.base.node_context import Core
from blixard.services.base.resources import THING, key_of, named, resolved
from blixard.state.cluster import ClusterState

T = TypeVar("T")

_BATCH = 256
_NAMES = {
    "VmService": "vm",
    "VolumeService": "volume",
    "VmImageService": "image",
    "TokenService": "token",
    "ClusterService": "member",
    "MemberService": "member",
    "PolicyService": "policy",
    "QuotaService": "quota",
    "BackupScheduleService": "schedule",
}
_KINDS = {VmRecord: "vm", VolumeRecord: "volume", ImageRecord: "image"}
_SAFE = re.compile(r"[A-Za-z0-9._:-]{1,200}")
NOBODY = "unauthenticated"


class AuditService:
    """Reads the audit log of this node."""

    async def list_audit_events(
        self, ctx: Request, request: r.ListAuditEventsRequest
    ) -> AsyncIterator[r.ListAuditEventsReply]:
        """Stream the audit events that match every filter, in time order.

        For a forwarded call, send only this node's denials: every node records the changes itself.
        """
        audit, tenants = ctx.core.audit, ctx.call.principal.tenants
        await in_thread(lambda: _reading(audit.flush_all))
        seen = partial(_seen, audit, tenants, request.from_index)
        vm = None
        if request.vm:
            known = await in_thread(lambda: _reading(lambda: renames(seen())))
            vm = OneVm(request.vm, known)
        events = seen()
        while batch := await in_thread(lambda: _reading(lambda: _batch(events))):
            for event in batch:
                if vm is not None and not vm.has(event):
                    continue
                if matches(event, request) and (not ctx.call.asked or event.chain == DENIED):
                    yield r.ListAuditEventsReply(event=event)

    async def verify_audit(self, ctx: Request, request: r.VerifyAuditRequest) -> r.VerifyAuditReply:
        """Verify both hash chains and report the first broken record of each."""
        chains = await in_thread(lambda: _reading(ctx.core.audit.verify))
        return r.VerifyAuditReply(whole=not any(chain.problem for chain in chains), chains=chains)


def _seen(audit: Trail, tenants: tuple[str, ...], from_index: int) -> Iterator[AuditEvent]:
    """Return the events that the caller may see. Blocking."""
    events = audit.changes_from(from_index) if from_index else audit.read()
    return (visible for event in events if (visible := shown(event, tenants)) is not None)


def _batch(events: Iterator[AuditEvent]) -> list[AuditEvent]:
    return list(islice(events, _BATCH))


def _reading(step: Callable[[], T]) -> T:
    try:
        return step()
    except Broken as error:
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"the audit log is corrupt: {error}; see VerifyAudit"
        ) from error
    except OSError as error:
        raise BlixardError(
            Code.UNAVAILABLE, f"the audit log cannot be read or written: {error}"
        ) from error


def record_denied(core: Core, call: Call, error: BlixardError) -> None:
    """Record a denied call in the audit log.

    A denied change is always recorded. A denied read is recorded if it names another tenant, if it
    concerns backups, or if it concerns an existing resource in a cluster with policies.
    """
    found = resolved(call, core.state)
    resource = _resource(call) if found is None else f"{found.kind}/{found.name}"
    tenant = "" if found is None else found.tenant
    if call.method.effect is not Effect.READ:
        core.audit.denied(_denied(core, call, resource, tenant, error.code))
    elif wanted := _other_tenant(call):
        core.audit.looked(_denied(core, call, _resource(call), wanted, error.code))
    elif call.backups or (found is not None and core.state.policies):
        core.audit.looked(_denied(core, call, resource, tenant, error.code))


def record_alone(core: Core, call: Call, vm: VmRecord) -> None:
    """Record locally that a VM starts without quorum. The replicated log is updated later."""
    event = _denied(core, call, f"vm/{vm.name}", vm.owner, Code.UNAVAILABLE)
    core.audit.denied(replace(event, fields=("started alone",), code="ok"))


def record_hidden(core: Core, call: Call, seen: ClusterState) -> None:
    """Record attempts to access other tenants' resources, which the caller sees as not found.

    :param seen: the state, scoped to the caller's tenants.
    """
    if not call.principal.tenants or (call.asked and call.method.where is Where.EVERY):
        return
    reads = call.method.effect is Effect.READ
    note = core.audit.looked if reads else core.audit.denied
    if reads and (wanted := _other_tenant(call)):
        note(_denied(core, call, _resource(call), wanted, Code.PERMISSION_DENIED))
    if reads and THING in named(call, seen):
        return
    visible = {*call.principal.tenants, SHARED}
    others = {
        where: found
        for where, found in named(call, core.state).items()
        if found.owner not in visible
    }
    # An image name without a version may also resolve to an image that the caller can see.
    known = named(call, seen) if others else {}
    for part, record in others.items():
        if part not in known:
            about = f"{_KINDS[type(record)]}/{key_of(record)}"
            note(_denied(core, call, about, record.owner, Code.PERMISSION_DENIED))


def _other_tenant(call: Call) -> str:
    """Return the tenant that a call names if it is outside the caller's scope, otherwise ''."""
    asked, own = str(getattr(call.request, "tenant", "")), call.principal.tenants
    return asked if own and asked not in {"", SHARED, *own} and _SAFE.fullmatch(asked) else ""


def _denied(core: Core, call: Call, resource: str, tenant: str, code: Code) -> AuditEvent:
    return AuditEvent(
        at_ms=core.now_ms(),
        principal=call.principal.describe(),
        caller=call.caller if validate.is_caller(call.caller) else "",
        method=call.method.key,
        resource=resource,
        code=code.value,
        node=core.node,
        tenant=tenant,
        address=call.address,
    )


def record_unauthenticated(core: Core, wire: str, key: str, code: str) -> None:
    """Record a finished call if it failed authentication and its method would change something.

    No data from such a caller is written to the log.
    """
    method = BY_KEY.get(key)
    if code != Code.UNAUTHENTICATED.value or method is None or method.effect is Effect.READ:
        return
    core.audit.denied(
        AuditEvent(
            at_ms=core.now_ms(),
            principal=f"{NOBODY} ({wire})",
            method=key,
            code=code,
            node=core.node,
        )
    )


def _resource(call: Call) -> str:
    """Return the call's resource, including its unvalidated name only if that is safe to log."""
    kind = _NAMES.get(call.method.service, "")
    spec = getattr(call.request, "spec", call.request)
    fields = ("tenant",) if kind == "quota" else ("name", "vm_name", "id")
    named = (getattr(spec, field, "") for field in fields)
    name = str(next(filter(None, named), ""))
    if kind == "image":
        name = f"{name}:{getattr(spec, 'version', '')}"
    return f"{kind}/{name}" if kind and _SAFE.fullmatch(name) else kind
