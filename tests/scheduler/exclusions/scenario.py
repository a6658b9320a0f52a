"""One VM under the real planners and state rules. The scenario plays the part of the nodes."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.live_copy import LiveCopyStatus
from blixard.model.network import NetworkSpec
from blixard.model.pool import PoolRecord, PoolReport, PoolSpec
from blixard.model.pool_drivers import PoolDriver
from blixard.model.replicated import commands as c
from blixard.model.replicated.live_copy import LiveCopy
from blixard.model.replicated.networks import PutNetwork
from blixard.model.replicated.pools import BeginDiskMove, EndDiskMove, ForgetObsoleteDisk
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.security_groups import PutSecurityGroup
from blixard.model.security_group import SecurityGroupSpec
from blixard.model.standby import Protect, ReportStandbys, StandbyRecord
from blixard.model.syntax import validate
from blixard.model.vm import DesiredState, DiskSpec, Firmware, NicSpec, VmSpec, VmState
from blixard.model.volume import VolumeState
from blixard.reconcile.replication.plan import replicated_volumes
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.disks import plan_volume
from blixard.scheduler.vm.update import DesiredVm
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import disks_of
from blixard.state.pools.replicas import replica_pool
from blixard.state.tables import vms as vm_table
from tests.support.clusters.in_process_hosts import IMAGE, Hosts

NAME = "web1"
POOLS = (
    PoolSpec(name="local", path="/local"),
    PoolSpec(name="shared", path="/shared", shared=True),
    PoolSpec(name="rbd", shared=True, driver=PoolDriver.RBD, ceph_pool="vms"),
)


def require_no(blocker: str) -> None:
    """Raise the result of a blocker function, unless the result is empty."""
    if blocker:
        raise BlixardError(Code.FAILED_PRECONDITION, blocker)


class Scenario:
    """A stopped UEFI VM on n1 with one volume and an interface on `nat`."""

    def __init__(self, root: Path) -> None:
        self._log = Hosts(root).log
        self.given: set[str] = set()  # The fields that any request has set.
        self.clone_disks: tuple[DiskSpec, ...] = ()  # What a request for a clone lists.
        self._nic: dict[str, Any] = {"network": "nat"}
        nodes, pools = self.state.nodes, self.state.pools
        for name, node in self.state.nodes.items():
            nodes = nodes.insert(name, replace(node, nat_subnet="10.9.0.0/24"))
        for spec in POOLS:
            name = spec.name
            reports = dict.fromkeys(nodes, PoolReport(token=name, size_mib=999, free_mib=999))
            pool = PoolRecord(spec=spec, id=name, reports=reports, verified=tuple(nodes))
            pools = pools.insert(name, pool)
        image = replace(self.state.images[IMAGE.key], manifest="cd" * 32)
        images = self.state.images.insert(image.key, image)
        self._log.machine.state = replace(self.state, nodes=nodes, pools=pools, images=images)
        self.commit(PutNetwork(spec=NetworkSpec(name="trunk", bridge="br0", trunk="10-20")))
        self.commit(PutSecurityGroup(spec=SecurityGroupSpec(name="web"), tenant="default"))
        self.update(
            image=IMAGE.key,
            memory_mib=64,
            firmware=Firmware.UEFI,
            nics=(NicSpec(network="nat"),),
            disks=(DiskSpec(volume="data", size_mib=4),),
        )
        self.report(state=VmState.STOPPED)

    @property
    def state(self) -> ClusterState:
        return self._log.state

    @property
    def vm(self) -> VmRecord:
        return self.state.vms[NAME]

    def commit(self, body: c.Body | None, proposer: str = "n1") -> None:
        if body is not None and (outcome := self._log.propose(body, proposer)).code is not None:
            raise BlixardError(outcome.code, outcome.message)

    def update(self, state: DesiredState = DesiredState.PRESENT, **fields: Any) -> None:
        """Create or change the VM as ApplyVm does. Names serve as UUIDs."""
        spec, given = VmSpec(name=NAME, **fields), frozenset(fields)
        validate.vm_spec(spec, given)
        self.given |= given
        desired = DesiredVm(spec=spec, given=given, state=state, preferred_node="n1")
        body = plan_vm(self.state, desired).body
        if isinstance(body, c.CreateVm):
            body = replace(body, vm=replace(body.vm, uuid=NAME))
        if isinstance(body, c.CreateVm | c.ChangeVm):
            self.commit(replace(body, volumes=tuple(replace(v, uuid=v.name) for v in body.volumes)))
            self.commit(c.ReleaseVolumes(uuid=NAME, config_revision=self.vm.config_revision))
            self.report()

    def update_nic(self, **fields: Any) -> None:
        self._nic |= fields
        self.update(nics=(NicSpec(**self._nic),))

    def begin_live_copy(self) -> None:
        copying = replace(self.vm, live_copy=LiveCopy("copy", LiveCopyStatus()))
        self._log.machine.state = vm_table.put(self.state, copying)

    def report(self, **fields: Any) -> None:
        """Record that the node has carried out all requests, and has observed `fields`."""
        report = replace(self.vm.report, power_generation=self.vm.power_generation, **fields)
        volumes = self.state.volumes
        for name, volume in self.state.volumes.items():
            done = replace(volume.report, state=VolumeState.READY, size_mib=volume.size_mib)
            volumes = volumes.insert(name, replace(volume, report=done))
        state = replace(self.state, volumes=volumes)
        self._log.machine.state = vm_table.put(state, replace(self.vm, report=report))

    def move(self, pool: str, *, with_volume: bool = True) -> None:
        self.update(pool=pool)
        if with_volume:
            self.commit(plan_volume(self.state, "data", pool=pool).body)
            self.report()
        for disk in disks_of(self.state, self.vm):
            if disk.requested_pool != disk.location.pool:
                ref, turn = disk.ref, disk.location.turn
                self.commit(BeginDiskMove(disk=ref, turn=turn, target=disk.requested_pool, vm=NAME))
                self.commit(EndDiskMove(disk=ref, turn=turn + 1, moved=True))
                self.commit(ForgetObsoleteDisk(disk=ref, turn=turn + 2))

    def replicate(self) -> StandbyRecord:
        """Give the VM a complete replica on n2."""
        self.update(protect=Protect(copies=1))
        volumes = replicated_volumes(self.state, self.vm)
        pool = replica_pool(self.state, self.vm, "n2") or UNSET
        replica = StandbyRecord(node="n2", checkpoint="first", volumes=volumes, pool=pool)
        self.commit(ReportStandbys(uuid=NAME, epoch=0, standbys=(replica,)))
        return replica
