"""Implements ListVmEvents: the part of the audit log that anyone who sees a VM may read."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.model import requests as r
from blixard.model.audit import AuditEvent
from blixard.model.replicated.records import VmRecord
from blixard.security.audit.trail import AuditTrail
from blixard.services.access.allowed import check_may_see_vm
from blixard.services.audit.search import new_vm_name, scope_event
from blixard.services.audit.service import read_audit_log, with_actions
from blixard.services.base.context import CallContext

DEFAULT_LIMIT = 100


async def list_vm_events(ctx: CallContext, request: r.ListVmEventsRequest) -> r.ListVmEventsReply:
    """Return the VM's changes, newest first.

    A tenant does not see the changes from before that tenant owned the VM.
    """
    check_may_see_vm(ctx, request.name)
    audit, vm = ctx.node_ctx.audit, ctx.node_ctx.vm(request.name)

    def read() -> tuple[AuditEvent, ...]:
        audit.flush()
        events = (
            replace(
                with_actions(visible), address="", request_id="", sequence=0, previous="", hash=""
            )
            for event in _changes_of(audit, vm)
            if (not request.before_index or event.index < request.before_index)
            and (visible := scope_event(event, ctx.call.principal.tenants)) is not None
        )
        return tuple(islice(events, request.limit or DEFAULT_LIMIT))

    return r.ListVmEventsReply(events=await in_thread(lambda: read_audit_log(read)))


def _changes_of(audit: AuditTrail, vm: VmRecord) -> Iterator[AuditEvent]:
    """Yield a VM's changes back to its creation, following its renames. Blocking.

    Most audit records have a VM's name but not its UUID. The search stops at the creation, because
    older records with the same name belong to another VM. So do the records from the time in which
    the VM was deleted.
    """
    name, is_deleted = vm.name, False
    name_bytes = f'{name}"'.encode()

    def mentions_name(line: bytes) -> bool:
        return name_bytes in line

    for event in audit.changes_backwards(mentions_name):
        if f"uuid={vm.uuid}" in event.fields:
            yield event
            name, is_deleted = event.resource.removeprefix("vm/"), "undeleted" in event.fields
            name_bytes = f'{name}"'.encode()
            continue
        if is_deleted or any(field.startswith("uuid=") for field in event.fields):
            continue
        is_renamed_to_name = new_vm_name(event) == name
        if not is_renamed_to_name and event.resource != f"vm/{name}":
            continue
        if event.at_ms < vm.created_at_ms:
            return
        yield event
        if is_renamed_to_name:
            name = event.resource.removeprefix("vm/")
            name_bytes = f'{name}"'.encode()
        elif "created" in event.fields and event.at_ms == vm.created_at_ms:
            return
