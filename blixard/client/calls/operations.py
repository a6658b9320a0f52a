"""Client methods for VM migration and long-running operations."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing

from blixard.client.calls.base import WAIT_GRACE, Calls, present
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import Operation


class OperationCalls(Calls):
    """AsyncClient's methods for migration and operations."""

    async def migrate_vm(
        self,
        name: str,
        to: str = "",
        *,
        live: bool = False,
        offline: bool = False,
        force: bool = False,
        dry_run: bool = False,
        mib_per_second: int = 0,
    ) -> Operation:
        """Start migrating a VM to the node `to`, or to the node that the scheduler chooses.

        :param live: refuse a stopped VM, which would otherwise migrate offline.
        :param offline: shut a running guest down for the migration, and restart it on the target.
        :param force: migrate even if advisory checks fail. The operation's notes list the
            overridden checks.
        :param dry_run: only return the plan, as an operation without an ID.
        :param mib_per_second: the bandwidth limit; 0 uses the nodes' settings.
        """
        request = r.MigrateVmRequest(
            vm_name=name,
            target_node_id=to,
            live_migration=live,
            offline=offline,
            force=force,
            dry_run=dry_run,
            mib_per_second=mib_per_second,
        )
        return _operation_of(await self._unary(request, r.MigrateVmReply))

    async def operations(
        self,
        *,
        vm: str = "",
        node: str = "",
        running: bool = False,
        tenant: str = "",
        with_backups: bool = False,
        with_offsite: bool = False,
    ) -> tuple[Operation, ...]:
        """List the operations that match all filters, newest first.

        `running` excludes finished operations. `with_backups` also lists backups, restores and
        restore drills, and `with_offsite` the runs of off-site copies.
        """
        request = r.ListOperationsRequest(
            vm_name=vm,
            node=node,
            running=running,
            tenant=tenant,
            with_backups=with_backups,
            with_offsite=with_offsite,
        )
        return (await self._unary(request, r.ListOperationsReply)).operations

    async def operation(self, operation_id: str) -> Operation:
        """Return the current state of an operation.

        :raises BlixardError: NOT_FOUND.
        """
        return _operation_of(await self._unary(r.GetOperationRequest(id=operation_id), _REPLY))

    async def wait_operation(
        self, operation_id: str, *, timeout_seconds: float = 86400.0
    ) -> Operation:
        """Wait until an operation has completed, failed or been cancelled, and return it.

        :raises BlixardError: DEADLINE_EXCEEDED.
        """
        request = r.GetOperationRequest(id=operation_id, wait_seconds=timeout_seconds)
        return _operation_of(
            await self._unary(request, _REPLY, timeout_seconds=timeout_seconds + WAIT_GRACE)
        )

    async def follow_operation(self, operation_id: str) -> AsyncGenerator[Operation, None]:
        """Stream an operation's current state and each change, until the operation ends.

        If the connected node becomes unavailable, the stream continues from the next endpoint.
        """
        last: Operation | None = None
        while True:
            received = False
            items = self._stream_items(r.FollowOperationRequest(id=operation_id), _REPLY)
            try:
                async with aclosing(items):
                    async for item in items:
                        received, current = True, _operation_of(item)
                        if current != last:
                            yield current
                        last = current
            except BlixardError as error:
                if not received or error.code is not Code.UNAVAILABLE:
                    raise
            else:
                return

    async def cancel_operation(self, operation_id: str) -> Operation:
        """Request the cancellation of an operation.

        Use `wait_operation` to wait until it is rolled back.

        :raises BlixardError: FAILED_PRECONDITION if it is too late to cancel. The message then says
            which node has the VM.
        """
        return _operation_of(await self._unary(r.CancelOperationRequest(id=operation_id), _REPLY))

    async def resolve_operation(self, operation_id: str, *, host_is_off: bool) -> Operation:
        """Finish a migration whose source host is down, by resuming the VM on the target.

        `host_is_off` confirms that the source host is off. If it is still running, the VM will run
        twice (split brain).
        """
        request = r.ResolveOperationRequest(id=operation_id, host_is_off=host_is_off)
        return _operation_of(await self._unary(request, _REPLY))


_REPLY = r.OperationReply


def _operation_of(reply: r.MigrateVmReply | r.OperationReply) -> Operation:
    return present(reply.operation, "operation")
