"""Steps that migrate VMs. A target is given as the number of hops from the VM's node."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from random import Random

from blixard.hypervisor.contract.migration import MIXED_POOLS
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import Operation, OperationState
from tests.system.lab.sequences.cluster import Cluster, wait_resolved
from tests.system.lab.sequences.model import (
    Model,
)
from tests.system.lab.sequences.steps.base import (
    DURING_DETACH,
    DURING_MOVE,
    Step,
)


@dataclass(frozen=True)
class Migrate(Step):
    """Migrate a VM: live if the guest is running or paused, and otherwise offline.

    With 0 `hops`, the target is the node of the replica, and the migration must use the replica.
    """

    hops: int

    weight = 1.5
    copies_disks = True
    refused_during = DURING_MOVE | DURING_DETACH

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        return (cls(vm, hops) for hops in (1, 2))

    def refusal(self, model: Model) -> str:
        return "" if model.vms[self.vm].can_migrate else MIXED_POOLS

    def run(self, cluster: Cluster, model: Model) -> None:
        operation = self._begin(cluster)
        cluster.wait_operation(operation)
        assert cluster.client.vm(self.vm).node == operation.target
        if not self.hops:
            use = cluster.client.operation(operation.id).replica
            assert use is not None
            assert use.used, use.reason
        _wait_cleaned_up(cluster, self.vm)

    def apply(self, model: Model) -> None:
        model.vms[self.vm].attachable.clear()

    def _begin(self, cluster: Cluster, mib_per_second: int = 0) -> Operation:
        vm = cluster.client.vm(self.vm)
        target = cluster.node_after(vm.node, self.hops)
        if not self.hops:
            assert vm.status.protection is not None
            target = vm.status.protection.copies[0].node
        return cluster.client.migrate_vm(self.vm, target, mib_per_second=mib_per_second)


@dataclass(frozen=True)
class CancelMigration(Migrate):
    """Cancel a slow migration after some updates of its status. The migration may still win."""

    updates: int

    weight = 0.7

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        return (cls(vm, hops, random.randrange(4)) for hops in (1, 2))

    def run(self, cluster: Cluster, model: Model) -> None:
        client, operation = cluster.client, self._begin(cluster, mib_per_second=1)
        for count, _ in enumerate(client.follow_operation(operation.id)):
            if count == self.updates:
                break
        try:
            client.cancel_operation(operation.id)
        except BlixardError as error:
            if error.code is not Code.FAILED_PRECONDITION:
                raise
            cluster.wait_operation(operation)  # Only a migration that completes may refuse.
        cluster.wait_operation(operation, OperationState.CANCELLED)
        is_cancelled = client.operation(operation.id).state is OperationState.CANCELLED
        assert client.vm(self.vm).node == (operation.source if is_cancelled else operation.target)
        _wait_cleaned_up(cluster, self.vm)


@dataclass(frozen=True)
class Drain(Step):
    """Migrate all VMs away from a VM's node, and uncordon the node again."""

    weight = 0.5
    refused_during = DURING_MOVE | DURING_DETACH

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        if all(other.can_migrate for other in model.vms.values()):
            yield cls(vm)

    def run(self, cluster: Cluster, model: Model) -> None:
        node = cluster.client.vm(self.vm).node
        operation = cluster.client.drain_node(node, all_vms=True).operation
        assert operation is not None
        cluster.wait_operation(operation)
        assert not cluster.client.list_vms(node=node), f"{node} still has VMs"
        for volume in cluster.client.volumes():
            cluster.client.volume(volume.name, wait_seconds=600, wait_for_move=True)
        cluster.client.uncordon_node(node)
        for name in model.vms:
            _wait_cleaned_up(cluster, name)

    def apply(self, model: Model) -> None:
        for vm in model.vms.values():
            vm.attachable.clear()


def _wait_cleaned_up(cluster: Cluster, vm: str) -> None:
    """Wait until the other nodes have removed the VM's files, so that the VM could return."""

    def problem() -> str:
        try:
            for node in cluster.hosts.keys() - {cluster.client.vm(vm).node}:
                cluster.client.migrate_vm(vm, node, dry_run=True)
        except BlixardError as error:
            if error.code is not Code.FAILED_PRECONDITION:
                raise
            return error.message
        return ""

    wait_resolved(problem, f"{vm} can migrate again")
