"""Authorizes the actions of a schedule or an off-site copy as if its author had requested them."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from blixard.model.audit import AuditEvent
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.offsite import OffsiteCopyRecord
from blixard.model.replicated.records import VmRecord
from blixard.model.schedule import ScheduleRecord
from blixard.model.vm_backup import VmBackup
from blixard.security.policy import Resource
from blixard.security.principal import Principal
from blixard.services.authz.actions import DELETE_BACKUPS, TAKE_BACKUP
from blixard.services.authz.authorizer import Authorizer
from blixard.services.base.node_context import NodeContext
from blixard.services.base.resources import backup_resource, resource_of

_UNKNOWN_ADMIN = Principal(kind="token", name="(unknown)", role=Role.ADMIN)
"""Stands in for the author of an off-site copy whose record names none."""


class SchedulePolicies:
    """Implements `blixard.reconcile.backup.ports.ScheduleAuthorizer`."""

    def __init__(self, node_ctx: NodeContext, authorizer: Authorizer) -> None:
        self._node_ctx, self._authorizer = node_ctx, authorizer

    async def check_backup(self, schedule: ScheduleRecord, vm: VmRecord) -> None:
        """Raise PERMISSION_DENIED if a policy forbids the schedule's author to back up the VM."""
        if denial := await self._denial(schedule, TAKE_BACKUP, resource_of(vm)):
            raise denial

    async def deletable(
        self, schedule: ScheduleRecord, vm: VmRecord, backups: Sequence[VmBackup]
    ) -> tuple[list[VmBackup], BlixardError | None]:
        """Return the backups that the author may delete, and an error if any backup is denied.

        :raises BlixardError: PERMISSION_DENIED if a policy protects all backups of the VM.
        """
        if denial := await self._denial(schedule, DELETE_BACKUPS, resource_of(vm)):
            raise denial
        # Check each backup separately. A policy may protect one backup because of the labels
        # recorded in it, and that must not prevent deleting the other backups.
        denials = {
            resource: denial
            for resource in set(map(backup_resource, backups))
            if (denial := await self._denial(schedule, DELETE_BACKUPS, resource))
        }
        allowed = [backup for backup in backups if backup_resource(backup) not in denials]
        return allowed, next(iter(denials.values()), None)

    async def protected_ids(self, copy: OffsiteCopyRecord, backups: Sequence[VmBackup]) -> set[str]:
        """Return the IDs of the backups that a policy forbids the copy's author to delete."""
        copy = replace(copy, author=copy.author or _UNKNOWN_ADMIN.encode())
        ids: dict[Resource, set[str]] = {}
        for backup in backups:
            ids.setdefault(backup_resource(backup), set()).add(backup.id)
            if (vm := self._node_ctx.state.vms.get(backup.uuid)) is not None:
                ids.setdefault(resource_of(vm), set()).add(backup.id)
        denied = [ids[each] for each in ids if await self._denial(copy, DELETE_BACKUPS, each)]
        return set[str]().union(*denied)

    async def _denial(
        self, schedule: ScheduleRecord | OffsiteCopyRecord, method: str, vm: Resource
    ) -> BlixardError | None:
        """Return an error if a policy forbids the schedule's author to use a method.

        The denial is also recorded in the audit log.
        """
        node_ctx, author = self._node_ctx, author_of(schedule)
        state = node_ctx.state
        if self._authorizer.needs_compile(state):
            await self._authorizer.prepare(state)
        if author is None or not (
            policy := self._authorizer.denying_policy(state, author, method, vm)
        ):
            return None
        kind = "schedule" if isinstance(schedule, ScheduleRecord) else "offsite-copy"
        node_ctx.audit.record_denial(
            AuditEvent(
                at_ms=node_ctx.now_ms(),
                principal=author.describe(),
                method=method,
                resource=f"vm/{vm.name}",
                fields=(f"{kind}={schedule.spec.name}",),
                code=Code.PERMISSION_DENIED.value,
                node=node_ctx.node,
                tenant=vm.tenant,
            )
        )
        return BlixardError(
            Code.PERMISSION_DENIED,
            f"policy {policy} denies {method.partition('/')[2]} on VM {vm.name} to "
            f"{author.describe()}, who last changed the schedule",
        )


def author_of(schedule: ScheduleRecord | OffsiteCopyRecord) -> Principal | None:
    """Return the principal that last changed the schedule, or None if none is recorded."""
    return msgspec.msgpack.decode(schedule.author, type=Principal) if schedule.author else None
