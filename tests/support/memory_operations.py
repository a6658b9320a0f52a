"""Migrations of the in-memory cluster. A migration advances only while it is followed."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Any

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import ENDED, MigrationWay, Operation, OperationState, Progress
from blixard.model.vm import Vm, VmState
from tests.support.memory_nodes import MemoryNodes

MIB = 1 << 20
STEPS = (
    (OperationState.TRANSFERRING, Progress(300 * MIB, 1200 * MIB, 90 * MIB, 80), "copies disks"),
    (OperationState.SWITCHING, Progress(1200 * MIB, 1200 * MIB, 90 * MIB, 80), ""),
    (OperationState.COMPLETING, Progress(1200 * MIB, 1200 * MIB, 0, 80), ""),
)


class MemoryOperations:
    """Handlers for operations.

    `end` is the final state and message of migrations. If `held` is set, it is awaited before a
    migration ends.
    """

    def __init__(self, vms: dict[str, Vm]) -> None:
        self._vms = vms
        self.found: dict[str, Operation] = {}
        self.end = (OperationState.COMPLETED, "")
        self.held: Callable[[], Awaitable[None]] | None = None
        self.nodes = MemoryNodes(vms, self.found)

    def handlers(self) -> dict[str, Callable[[Any], Awaitable[Any]]]:
        return {
            "MigrateVm": self._migrate,
            "ListOperations": self._list,
            "GetOperation": self._get,
            "CancelOperation": self._cancel,
            "ResolveOperation": self._resolve,
        }

    async def follow(self, request: r.FollowOperationRequest) -> AsyncGenerator[Any, None]:
        operation = self._known(request.id)
        yield r.OperationReply(operation=operation)
        if operation.state in ENDED:
            return
        if operation.steps:
            async for now in self.nodes.follow(operation):
                yield r.OperationReply(operation=now)
                if self.held is not None:
                    await self.held()
            return
        for state, progress, message in STEPS:
            left = 10 if message else 0
            operation = replace(
                operation, state=state, progress=progress, message=message, seconds_left=left
            )
            self.found[operation.id] = operation
            yield r.OperationReply(operation=operation)
            if self.held is not None:
                await self.held()
        yield r.OperationReply(operation=self._over(operation))

    def _over(self, operation: Operation) -> Operation:
        if operation.state not in ENDED:
            state, message = self.end
            done = Progress(bytes_done=1200 * MIB, bytes_total=1200 * MIB, downtime_ms=120)
            since_ms = operation.created_at_ms + 14_300
            operation = replace(
                operation,
                state=state,
                message=message,
                progress=done,
                since_ms=since_ms,
                seconds_left=0,
            )
            if state is OperationState.COMPLETED:
                self._vms[operation.name] = replace(
                    self._vms[operation.name], node=operation.target
                )
            self.found[operation.id] = operation
        return operation

    def _known(self, name: str) -> Operation:
        if name not in self.found:
            raise BlixardError(Code.NOT_FOUND, f"there is no operation {name}", field="id")
        return self.found[name]

    async def _migrate(self, request: r.MigrateVmRequest) -> r.MigrateVmReply:
        vm = self._vms.get(request.vm_name)
        if vm is None:
            why = f"there is no VM {request.vm_name}"
            raise BlixardError(Code.NOT_FOUND, why, field="vm_name")
        target = request.target_node_id or ("demo1" if vm.node == "demo2" else "demo2")
        if target == vm.node:
            why = f"VM {vm.spec.name} is on node {target} already"
            raise BlixardError(Code.FAILED_PRECONDITION, why, field="target_node_id")
        way = MigrationWay.LIVE if vm.status.state is VmState.RUNNING else MigrationWay.OFFLINE
        operation = Operation(
            id="" if request.dry_run else f"{len(self.found) + 10:08x}",
            name=vm.spec.name,
            source=vm.node,
            target=target,
            way=MigrationWay.RESTART if request.offline else way,
            created_at_ms=1_800_000_000_000,
            since_ms=1_800_000_000_000,
            principal="unix root",
        )
        if request.dry_run:
            known = Progress(bytes_total=1200 * MIB, bytes_per_second=90 * MIB)
            operation = replace(
                operation, progress=known, seconds_left=14, notes=("open connections end",)
            )
            return r.MigrateVmReply(operation=operation)
        self.found[operation.id] = operation
        return r.MigrateVmReply(operation=operation)

    async def _list(self, request: r.ListOperationsRequest) -> r.ListOperationsReply:
        found = tuple(
            operation
            for operation in reversed(self.found.values())
            if request.vm_name in {"", operation.name}
            and request.node in {"", operation.source, operation.target}
            and not (request.running and operation.state in ENDED)
        )
        return r.ListOperationsReply(operations=found)

    async def _get(self, request: r.GetOperationRequest) -> r.OperationReply:
        operation = self._known(request.id)
        return r.OperationReply(
            operation=self._over(operation) if request.wait_seconds else operation
        )

    async def _cancel(self, request: r.CancelOperationRequest) -> r.OperationReply:
        op = self._known(request.id)
        if op.state in ENDED:
            why = f"operation {op.id} is {op.state}: VM {op.name} is on node {op.target}"
            raise BlixardError(Code.FAILED_PRECONDITION, why, field="id")
        self.end = (OperationState.CANCELLED, "cancelled by order")
        self.found[op.id] = replace(op, cancelling=True)
        return r.OperationReply(operation=self.found[op.id])

    async def _resolve(self, request: r.ResolveOperationRequest) -> r.OperationReply:
        operation = replace(self._known(request.id), state=OperationState.COMPLETING)
        self.found[operation.id] = operation
        return r.OperationReply(operation=operation)
