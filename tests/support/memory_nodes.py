"""Nodes of the in-memory cluster. A multi-VM operation advances only while it is followed."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Any

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Node
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import (
    Operation,
    OperationKind,
    OperationState,
    OperationStep,
    PlannedWay,
    Progress,
    StepState,
    Unmovable,
)
from blixard.model.placement import NodeLoad, NodeState
from blixard.model.vm import Vm

GIB = 1 << 30


class MemoryNodes:
    """Handlers for nodes. `stuck` maps the name of each VM that cannot migrate to the reason."""

    def __init__(self, vms: dict[str, Vm], operations: dict[str, Operation]) -> None:
        self._vms = vms
        self._operations = operations
        load = NodeLoad(
            memory_mib=3072, most_memory_mib=7680, vcpus=4, most_vcpus=64, disk_mib=1024
        )
        networks = {"demo1": ("user", "nat", "lan"), "demo2": ("user", "nat", "dmz", "lan")}
        self.nodes = {
            name: Node(name=name, networks=found, load=load) for name, found in networks.items()
        }
        self.stuck: dict[str, str] = {}
        self.warnings: tuple[str, ...] = ()

    def handlers(self) -> dict[str, Callable[[Any], Awaitable[Any]]]:
        return {
            "ListNodes": self._list,
            "CordonNode": self._cordon,
            "UncordonNode": self._uncordon,
            "DrainNode": self._drain,
            "ReturnVms": self._return,
            "BalanceCluster": self._balance,
        }

    async def follow(self, operation: Operation) -> AsyncGenerator[Operation, None]:
        """Run the steps one at a time, then complete the operation, yielding each update."""
        for place, step in enumerate(operation.steps):
            for state in (StepState.RUNNING, StepState.DONE):
                if step.state is StepState.DONE:
                    continue
                steps = (
                    *operation.steps[:place],
                    replace(step, state=state),
                    *operation.steps[place + 1 :],
                )
                done = sum(item.bytes for item in steps if item.state is StepState.DONE)
                operation = replace(
                    operation,
                    state=OperationState.TRANSFERRING,
                    steps=steps,
                    progress=replace(operation.progress, bytes_done=done),
                )
                self._operations[operation.id] = operation
                yield operation
        since_ms = operation.created_at_ms + 93_000
        operation = replace(
            operation, state=OperationState.COMPLETED, since_ms=since_ms, message="all is well"
        )
        self._operations[operation.id] = operation
        yield operation

    def _known(self, name: str) -> Node:
        if name not in self.nodes:
            raise BlixardError(Code.NOT_FOUND, f"there is no node {name}", field="name")
        return self.nodes[name]

    async def _list(self, _: r.ListNodesRequest) -> r.ListNodesReply:
        return r.ListNodesReply(nodes=tuple(self.nodes.values()))

    async def _cordon(self, request: r.CordonNodeRequest) -> r.NodeReply:
        old = self._known(request.name)
        new = replace(old, state=NodeState.CORDONED, reason=request.reason or old.reason)
        self.nodes[request.name] = new
        return r.NodeReply(node=new, changed=new != old)

    async def _uncordon(self, request: r.UncordonNodeRequest) -> r.NodeReply:
        old = self._known(request.name)
        self.nodes[request.name] = new = replace(old, state=NodeState.ACTIVE, reason="")
        return r.NodeReply(node=new, changed=new != old)

    async def _drain(self, request: r.DrainNodeRequest) -> r.PlanReply:
        self._known(request.name)
        same = (
            existing for existing in self._operations.values() if existing.source == request.name
        )
        if not request.dry_run and (operation := next(same, None)) is not None:
            return r.PlanReply(operation=operation)
        vms = [name for name, vm in self._vms.items() if vm.node == request.name]
        stuck = {name: why for name, why in self.stuck.items() if name in vms}
        if stuck and request.unmovable in {None, Unmovable.REFUSE}:
            why = f"node {request.name} cannot be emptied: {'; '.join(stuck.values())}"
            raise BlixardError(Code.FAILED_PRECONDITION, why, field="unmovable")
        return self._begun(OperationKind.DRAIN_NODE, request, "demo2", vms, source=request.name)

    async def _return(self, request: r.ReturnVmsRequest) -> r.PlanReply:
        self._known(request.name)
        vms = [name for name, vm in self._vms.items() if vm.home == request.name != vm.node]
        kind = OperationKind.RETURN_VMS
        return self._begun(kind, request, request.name, vms, target=request.name)

    async def _balance(self, request: r.BalanceClusterRequest) -> r.PlanReply:
        return self._begun(OperationKind.BALANCE_CLUSTER, request, "demo2", list(self._vms)[:1])

    def _begun(
        self, kind: OperationKind, request: Any, to: str, vms: list[str], **ends: str
    ) -> r.PlanReply:
        steps = tuple(
            OperationStep(name=name, way=PlannedWay.LEAVE, reason=why, state=StepState.DONE)
            if (why := self.stuck.get(name, ""))
            else OperationStep(name=name, target=to, bytes=GIB)
            for name in vms
        )
        if not steps:
            return r.PlanReply(changed=True)
        operation = Operation(
            id="" if request.dry_run else f"{len(self._operations) + 10:08x}",
            kind=kind,
            progress=Progress(bytes_total=sum(step.bytes for step in steps)),
            seconds_left=90,
            created_at_ms=1_800_000_000_000,
            since_ms=1_800_000_000_000,
            steps=steps,
            **ends,
        )
        if operation.id:
            self._operations[operation.id] = operation
        return r.PlanReply(operation=operation, changed=True, warnings=self.warnings)
