"""A step that restores an older cluster state while the hosts keep their disks and guests."""

from __future__ import annotations

from collections.abc import Iterator
from copy import deepcopy
from dataclasses import dataclass
from random import Random

from blixard.model.problem import ProblemKind
from blixard.model.vm import Power
from tests.support.clusters.lab_cluster import attempt_to_join
from tests.system.lab.moves.host import Host
from tests.system.lab.sequences.cluster import TIMEOUT_SECONDS, Cluster, wait_resolved
from tests.system.lab.sequences.compare import check_all
from tests.system.lab.sequences.model import SHARED_POOL, SHARED_POOLS, Model
from tests.system.lab.sequences.steps.base import Step
from tests.system.lab.sequences.steps.copies import BackUp
from tests.system.lab.sequences.steps.disks import Write

_STATE_FILE = "/root/sequences.state"
_LATE_VOLUME = "late"


@dataclass(frozen=True)
class RestoreState(Step):
    """Save the state, make changes, restore the saved state on one host, and join the others.

    The changes are writes, a backup, a new shared volume, and the migration of a guest that has
    only shared disks. The restored state must catch up with all of them.
    """

    seed: int
    backup: str
    hops: int

    weight = 0.25

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        yield cls(vm, random.randrange(10_000), model.new_name("b"), random.randrange(3))

    def run(self, cluster: Cluster, model: Model) -> None:
        check_all(cluster, model)  # A restore forgets the work in progress.
        host = cluster.hosts[cluster.node_after(cluster.host_of(self.vm).name, self.hops)]
        host.path(_STATE_FILE).unlink(missing_ok=True)
        host.run("blixard", "cluster", "backup", _STATE_FILE, seconds=TIMEOUT_SECONDS)
        later = deepcopy(model)
        for step in self._later_steps(model):
            step.run(cluster, later)
            step.apply(later)
        cluster.client.create_volume(_LATE_VOLUME, 1, pool=SHARED_POOL)
        late = cluster.client.volume(_LATE_VOLUME, wait_seconds=TIMEOUT_SECONDS).uuid
        self._migrate_if_shared(cluster, model)
        node = cluster.host_of(self.vm).name
        _restore(cluster, host)
        _wait_for_problem(cluster, ProblemKind.RESTORE_PAUSE)
        wait_resolved(
            lambda: ", ".join(cluster.client.recovery_plan().awaited_nodes), "the nodes catch up"
        )
        assert cluster.host_of(self.vm).name == node
        cluster.client.set_restore_pause(paused=False)
        _delete_late_volume(cluster, late)
        check_all(cluster, later)

    def apply(self, model: Model) -> None:
        for step in self._later_steps(model):
            step.apply(model)

    def _later_steps(self, model: Model) -> Iterator[Step]:
        if model.vms[self.vm].power is Power.RUNNING:
            yield Write(self.vm, self.seed)
        yield BackUp(self.vm, self.backup)

    def _migrate_if_shared(self, cluster: Cluster, model: Model) -> None:
        vm = model.vms[self.vm]
        if vm.power is Power.RUNNING and not vm.snapshots and vm.pools <= SHARED_POOLS:
            target = cluster.node_after(cluster.host_of(self.vm).name)
            cluster.wait_operation(cluster.client.migrate_vm(self.vm, target))


def _delete_late_volume(cluster: Cluster, uuid: str) -> None:
    client = cluster.client
    assert client.volume(_LATE_VOLUME).uuid == uuid
    client.delete_volume(_LATE_VOLUME)
    wait_resolved(
        lambda: "".join(str(volume) for volume in client.volumes() if volume.uuid == uuid),
        "the volume is deleted",
    )


def _restore(cluster: Cluster, first: Host) -> None:
    for host in cluster.hosts.values():
        host.run("systemctl", "stop", "blixardd", seconds=TIMEOUT_SECONDS)
    first.run("blixardd", "--restore", _STATE_FILE, "--yes", seconds=TIMEOUT_SECONDS)
    first.run("systemctl", "start", "blixardd", seconds=TIMEOUT_SECONDS)
    # One at a time, because two old members together would have a quorum of the old cluster.
    for host in cluster.hosts.values():
        if host is not first:
            host.run("systemctl", "start", "blixardd", seconds=TIMEOUT_SECONDS)
            token = first.run("blixard", "cluster", "token", "create", seconds=TIMEOUT_SECONDS)
            error = attempt_to_join(cluster.env.lab, host.name, token.strip(), first.name)
            assert not error, error
    cluster.env.sign_in()  # The restore has revoked all tokens.
    cluster.client = cluster.env.client(first.name)
    cluster.wait_healthy()
    wait_resolved(
        lambda: ", ".join(m.name for m in cluster.client.members().members if not m.votes),
        "all members vote",
    )


def _wait_for_problem(cluster: Cluster, kind: ProblemKind) -> None:
    def missing() -> str:
        kinds = [problem.kind for problem in cluster.client.problems().problems]
        return "" if kind in kinds else f"the problems are {kinds}"

    wait_resolved(missing, f"the problem {kind} is listed")
