"""Uses each feature of the table of exclusions. A function raises if the feature is not available.

An operation that would take the VM to another node, or replace the VM, is only planned.
"""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from blixard.model.forward import Forward
from blixard.model.ha import HaMode
from blixard.model.hardware import DiskBus
from blixard.model.image import ImageStreaming
from blixard.model.replicated import commands as c
from blixard.model.replicated.devices import PutDeviceClass, ReportDevices
from blixard.model.standby import Protect
from blixard.model.vm import (
    DesiredState,
    DiskSpec,
    Firmware,
    Power,
    SnapshotState,
    VmSpec,
    VmState,
)
from blixard.reconcile.vm.streaming import may_stream
from blixard.scheduler.migration.plan import MigrationRequest, _migration_mode
from blixard.scheduler.placement.onto_replica import replica_blocker
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.update import DesiredVm
from blixard.services.migration.estimate import _snapshot_blocker
from blixard.services.vm.start_without_quorum import _start_blocker
from blixard.state import failover
from blixard.state.backup import restores
from blixard.state.vm.clones import plain_copy_blocker
from tests.scheduler.exclusions.scenario import NAME, Scenario, require_no
from tests.support.devices import NIC, VIRTUAL_FUNCTION


def take_snapshot(s: Scenario, **options: Any) -> None:
    s.commit(c.CreateVmSnapshot(uuid=NAME, expect_revision=s.vm.revision, name="before", **options))
    ready = replace(s.vm.kept_snapshots[-1], state=SnapshotState.READY)
    s.commit(c.ReportVmSnapshot(uuid=NAME, seen=SnapshotState.CREATING, snapshot=ready))


def start(s: Scenario) -> None:
    s.update(DesiredState.STARTED)
    s.report(state=VmState.RUNNING, boot_revision=s.vm.config_revision)


def snapshot_running_guest(s: Scenario, **options: Any) -> None:
    start(s)
    take_snapshot(s, **options)


def clone_snapshot_into_rbd_pool(s: Scenario) -> None:
    if not s.vm.location.pool:  # In the other order, the VM begins in the RBD pool.
        s.move("rbd")
    take_snapshot(s)
    spec, given = VmSpec(name="copy", pool="rbd"), frozenset({"pool"})
    desired = DesiredVm(spec=spec, given=given, state=DesiredState.STOPPED, clone_of=NAME)
    plan_vm(s.state, replace(desired, from_snapshot="before"))


def attach(s: Scenario, *, read_only: bool = False) -> None:
    s.update(disks=(*s.vm.spec.disks, DiskSpec(volume="more", size_mib=4, read_only=read_only)))


def hot_plug(s: Scenario) -> None:
    start(s)
    attach(s)


def migrate_with_mixed_disks(s: Scenario) -> None:
    start(s)
    shared = replace(s.vm.location, pool="shared", is_shared=True)
    require_no(_snapshot_blocker(s.state, replace(s.vm, root_location=shared)))


def migrate_onto_replica(s: Scenario) -> None:
    target = s.replicate().node
    require_no(replica_blocker(s.state, s.vm, target))


def fail_over(s: Scenario) -> None:
    replica = s.replicate()
    after = failover.record_after_failover(s.state, s.vm, replica, Power.STOPPED)
    require_no("" if after.snapshots == s.vm.snapshots else "the VM loses its snapshots")
    require_no("" if after.location.pool == s.vm.location.pool else "the VM loses its pool")
    volumes = failover.transfer_to_replica(s.state, s.vm, replica, Power.STOPPED).volumes
    require_no("" if all(v.made for v in volumes.values()) else "the VM gets a blank volume")


def stream(s: Scenario) -> None:
    s.update(image_streaming=ImageStreaming.ENABLED)
    require_no("" if may_stream(s.state, s.vm) else "the VM waits for its image")
    s.report(streaming=True)


def clone(s: Scenario) -> None:
    spec = VmSpec(name="copy", disks=s.clone_disks)
    given = frozenset({"disks"} if s.clone_disks else ())
    plan_vm(s.state, DesiredVm(spec=spec, given=given, state=DesiredState.STOPPED, clone_of=NAME))


def request_pool_for_copy(s: Scenario) -> None:
    s.clone_disks = (DiskSpec(volume="data-copy", pool="local"),)


def clone_by_reflink(s: Scenario) -> None:
    require_no(plain_copy_blocker(s.state, replace(s.vm, spec=replace(s.vm.spec, disks=()))))


def start_alone(s: Scenario) -> None:
    node_ctx: Any = SimpleNamespace(node="n1", state=s.state)
    require_no(_start_blocker(node_ctx, s.vm))


def restore_over_dead_host(s: Scenario) -> None:
    s.commit(c.NoteSilence(node="n1", silent=True), "n2")
    require_no(restores.takeover_blocker(s.state, s.vm, "n2"))
    s.commit(c.NoteSilence(node="n1", silent=False), "n2")


def enable_ha(s: Scenario) -> None:
    if not s.vm.location.is_shared and "protect" not in s.given:
        s.replicate()
    s.update(ha=HaMode.RESTART)


def add_virtual_function(s: Scenario) -> None:
    s.commit(ReportDevices(devices=(VIRTUAL_FUNCTION,)))
    s.commit(PutDeviceClass(spec=NIC))
    s.update(devices=(NIC.name,))


def migrate_live(s: Scenario) -> None:
    start(s)
    _migration_mode(s.vm, MigrationRequest(vm=NAME))


FEATURES: dict[str, Callable[[Scenario], object]] = {
    "snapshots": take_snapshot,
    "attaching a volume": attach,
    "hot-plugging a volume": hot_plug,
    "a read-only volume": lambda s: attach(s, read_only=True),
    "detaching a volume": lambda s: s.update(disks=()),
    "moving a disk": lambda s: s.move("local"),
    "copying or changing the disks": lambda s: s.move("local"),
    "a local pool": lambda s: s.move("local"),
    "disks in several pools": lambda s: s.move("local", with_volume=False),
    "a shared pool": lambda s: s.move("shared"),
    "an RBD pool": lambda s: s.move("rbd"),
    "moving a disk into or out of an RBD pool": lambda s: s.update(pool="rbd"),
    "snapshots with memory": snapshot_running_guest,
    "a directory": lambda s: s.move("local"),
    "cloning a snapshot into an RBD pool": clone_snapshot_into_rbd_pool,
    "local and shared disks": lambda s: s.move("shared", with_volume=False),
    "image streaming": stream,
    "a live restore or import": Scenario.begin_live_copy,
    "cloning": clone,
    "a `pool` for a copied volume": request_pool_for_copy,
    "a volume with `replicate: false`": lambda s: s.update(
        disks=(DiskSpec(volume="data", replicate=False),)
    ),
    "cloning by reflink": clone_by_reflink,
    "restore in place": lambda s: require_no(restores.replace_blocker(s.state, s.vm)),
    "restore over the VM of a dead host": restore_over_dead_host,
    "live migration with local and shared disks": migrate_with_mixed_disks,
    "migration onto a replica": migrate_onto_replica,
    "replicas": Scenario.replicate,
    "failover to a replica": fail_over,
    "failover without fencing": lambda s: require_no(
        failover.failover_blocker(s.state, s.vm, host_is_off=False)
    ),
    "starting without quorum": start_alone,
    "high availability": enable_ha,
    "local disks without a replica": lambda s: s.update(protect=Protect()),
    "`max_loss` within one replication interval": lambda s: s.update(max_loss_seconds=30),
    "a paused guest": lambda s: s.report(state=VmState.PAUSED),
    "host devices": add_virtual_function,
    "a PCI device": add_virtual_function,
    "a network device of the host": add_virtual_function,
    "live migration": migrate_live,
    "`max_memory` above `memory`": lambda s: s.update(max_memory_mib=128),
    "saved memory": lambda s: s.report(saved=True),
    "SATA disks": lambda s: s.update(disk_bus=DiskBus.SATA),
    "BIOS firmware": lambda s: s.update(firmware=Firmware.BIOS),
    "Secure Boot": lambda s: s.update(secure_boot=True),
    "a TPM": lambda s: s.update(tpm=True),
    "turning the TPM off": lambda s: s.update(tpm=False),
    "the network `user`": lambda s: s.update_nic(network="user"),
    "a VLAN trunk": lambda s: s.update_nic(network="trunk"),
    "a network other than `nat`": lambda s: s.update_nic(network="trunk"),
    "forwarded ports": lambda s: s.update_nic(forwards=(Forward(host_port=2222, guest_port=22),)),
    "a fixed address": lambda s: s.update_nic(address="10.9.0.50"),
    "a network rate limit": lambda s: s.update(network_limit_mbit_per_second=10),
    "security groups": lambda s: s.update(security_groups=("web",)),
}
