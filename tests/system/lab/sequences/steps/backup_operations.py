"""Steps that cancel a backup and drill a backup. Neither may change a disk or leave a file."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from random import Random

from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationState
from blixard.model.requests import BackupVmRequest
from tests.system.lab.sequences.cluster import TIMEOUT_SECONDS, Cluster
from tests.system.lab.sequences.model import POOLS, Model
from tests.system.lab.sequences.steps.base import Step

DRILL_SECONDS = 5


@dataclass(frozen=True)
class CancelBackup(Step):
    """Cancel a backup at once. The backup may still win, and later backups must be complete."""

    weight = 0.7
    copies_disks = True

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        yield cls(vm)

    def run(self, cluster: Cluster, model: Model) -> None:
        operation = cluster.client.start_backup_operation(BackupVmRequest(self.vm))
        try:
            cluster.client.cancel_operation(operation.id)
        except BlixardError as error:
            if error.code is not Code.FAILED_PRECONDITION:
                raise
        cluster.wait_operation(operation, OperationState.CANCELLED)

    def apply(self, model: Model) -> None:
        """A backup that was not cancelled in time is never restored."""


@dataclass(frozen=True)
class Drill(Step):
    """Drill a backup of `vm`. The guest has no agent, so the drill starts the guest and fails."""

    backup: str
    pool: str

    weight = 0.7

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        for name, backup in model.backups.items():
            yield cls(backup.vm, name, random.choice(("", *POOLS)))

    def run(self, cluster: Cluster, model: Model) -> None:
        client, backup = cluster.client, cluster.backup_ids[self.backup]
        operation = client.drill_vm_backup(
            self.vm, backup=backup, pool=self.pool, timeout_seconds=DRILL_SECONDS
        )
        ended = client.wait_operation(operation.id, timeout_seconds=TIMEOUT_SECONDS)
        assert ended.message.startswith("the guest did not boot"), ended

    def apply(self, model: Model) -> None:
        """A drill changes nothing."""
