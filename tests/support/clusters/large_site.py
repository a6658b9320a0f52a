"""Builds the state of a large site whose VMs use the costly features, without a log or a daemon.

Every VM is running and armed, and has a VXLAN interface, a security group and a backup schedule.
Of each node's VMs, four in five are on a shared pool, one in five has a replica, and one in five
has an anti-affinity rule. Benchmarks also run this module with the code of version 0.17.0.
"""

from __future__ import annotations

import hashlib
import time
from collections.abc import Sequence

from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.hypervisor.fake.domains import FACTS
from blixard.model.ha import HaMode
from blixard.model.image import ImageFormat
from blixard.model.network import NetworkRecord, NetworkSpec
from blixard.model.placement import PlacementSpec, RoomRecord
from blixard.model.pool import DiskLocation, PoolRecord, PoolReport, PoolSpec
from blixard.model.replicated.commands import FEATURE_LEVEL
from blixard.model.replicated.ha import LeaseRecord
from blixard.model.replicated.members import MemberRecord, MemberRole
from blixard.model.replicated.records import ImageRecord, NodeRecord, VmRecord, VmReport
from blixard.model.schedule import BackupScheduleSpec, ScheduleRecord
from blixard.model.security_group import SecurityGroupRecord, SecurityGroupSpec
from blixard.model.standby import Protect, StandbyRecord
from blixard.model.tenant import DEFAULT
from blixard.model.vm import NicSpec, Power, VmSpec, VmState
from blixard.state.cluster import ClusterState
from blixard.state.tables import vms as vm_table
from tests.support.storage.pools import with_safe_fencing

IMAGE, POOL, NETWORK, GROUP, SCHEDULE = "tiny:1", "nas", "overlay", "web", "nightly"
IMAGE_CONTENT = bytes(1 << 20)
IMAGE_SHA256 = hashlib.sha256(IMAGE_CONTENT).hexdigest()
_VOTERS_MAX = 5
_MEMORY_MIB = (1024, 2048, 4096)
_HOST_MIB_PER_VM = 6144
"""The hosts are about 40 % full, so that the other hosts can absorb the VMs of any host."""


def site_state(nodes: int, vms: int, *, empty_nodes: int = 0, now_ms: int = 0) -> ClusterState:
    """Return a site with the nodes ``n1``, ``n2``, ... and the VMs ``vm-00000``, ``vm-00001``, ...

    :param nodes: the number of nodes that have VMs, at least three.
    :param empty_nodes: the number of further nodes, which give a rebalance something to do.
    :param now_ms: the time of the leases and replicas; 0 for the current time.
    """
    now_ms = now_ms or time.time_ns() // 1_000_000
    names = tuple(f"n{number + 1}" for number in range(nodes + empty_nodes))
    state = _with_hosts(_resources(names, now_ms), names, vms_per_node=max(vms // nodes, 4))
    return vm_table.with_all_vms(state, (_vm(n, names[:nodes], now_ms) for n in range(vms)))


def _resources(names: tuple[str, ...], now_ms: int) -> ClusterState:
    image = ImageRecord(
        name="tiny",
        version="1",
        sha256=IMAGE_SHA256,
        format=ImageFormat.RAW,
        size_bytes=1 << 20,
        virtual_size_bytes=1 << 20,
        holders=names,
    )
    pool = PoolRecord(
        spec=PoolSpec(name=POOL, path="/mnt/nas", shared=True),
        id="0" * 16,
        reports=dict.fromkeys(names, PoolReport(token="t", size_mib=1 << 30, free_mib=1 << 29)),
        verified=names,
    )
    network = NetworkRecord(
        spec=NetworkSpec(name=NETWORK, subnet="10.64.0.0/16", mtu=1450), number=1
    )
    group = SecurityGroupRecord(spec=SecurityGroupSpec(name=GROUP), tenant=DEFAULT)
    backups = BackupScheduleSpec(name=SCHEDULE, all_vms=True, store="nas", every_seconds=86_400)
    return ClusterState(
        cluster_id="site",
        level=FEATURE_LEVEL,
        clock_ms=now_ms,
        images=HashTrieMap({IMAGE: image}),
        pools=HashTrieMap({POOL: with_safe_fencing(pool)}),
        networks=HashTrieMap({NETWORK: network}),
        last_network_number=1,
        security_groups=HashTrieMap({GROUP: group}),
        schedules=HashTrieMap({SCHEDULE: ScheduleRecord(spec=backups, since_ms=now_ms)}),
    )


def _with_hosts(state: ClusterState, names: Sequence[str], vms_per_node: int) -> ClusterState:
    nodes, members, leases, rooms = {}, {}, {}, {}
    for number, name in enumerate(names, start=1):
        nodes[name] = NodeRecord(
            name=name,
            cpus=vms_per_node,
            memory_mib=vms_per_node * _HOST_MIB_PER_VM,
            level=FEATURE_LEVEL,
            offer=FACTS.offer,
        )
        role = MemberRole.VOTER if number <= _VOTERS_MAX else MemberRole.LEARNER
        members[name] = MemberRecord(name=name, id=number, role=role)
        leases[name] = LeaseRecord(
            node=name, renewed_at_ms=state.clock_ms, lease_ms=30_000, guard=True, watchdog_ms=15_000
        )
        rooms[name] = RoomRecord(node=name, disk_mib=1 << 26, free_mib=1 << 25)
    state = replace(
        state, members=HashTrieMap(members), leases=HashTrieMap(leases), rooms=HashTrieMap(rooms)
    )
    return vm_table.with_nodes(state, HashTrieMap(nodes))


def _vm(number: int, nodes: Sequence[str], now_ms: int) -> VmRecord:
    row, position = divmod(number, len(nodes))
    name, is_replicated = f"vm-{number:05d}", row % 5 == 4
    address = f"10.64.{number // 250}.{number % 250 + 2}"
    spec = VmSpec(
        name=name,
        image=IMAGE,
        labels={"project": f"p{number % 50}"},
        vcpus=2,
        memory_mib=_MEMORY_MIB[row % len(_MEMORY_MIB)],
        disk_mib=1024,
        nics=(
            NicSpec(network=NETWORK, mac="52:54:" + number.to_bytes(4).hex(":"), address=address),
        ),
        placement=PlacementSpec(apart=(f"pair-{row}-{position // 2}",) if row % 5 == 1 else ()),
        ha=HaMode.RESTART,
        protect=Protect(copies=1, every_seconds=60) if is_replicated else Protect(),
        pool="" if is_replicated else POOL,
        security_groups=(GROUP,),
    )
    replica_node = nodes[(position + 1 + row // 5 % (len(nodes) - 1)) % len(nodes)]
    replica = StandbyRecord(
        node=replica_node, checkpoint="c", taken_at_ms=now_ms, size_bytes=1 << 20
    )
    return VmRecord(
        name=name,
        uuid=f"{number:08x}-0000-4000-8000-000000000000",
        spec=spec,
        node=nodes[position],
        image=IMAGE,
        image_sha256=IMAGE_SHA256,
        image_format=ImageFormat.RAW,
        disk_bytes=1 << 30,
        power=Power.RUNNING,
        power_generation=1,
        report=VmReport(state=VmState.RUNNING, power_generation=1, addresses=(address,)),
        created_at_ms=now_ms,
        since_ms=now_ms,
        armed_epoch=0,
        standbys=(replica,) if is_replicated else UNSET,
        root_location=UNSET if is_replicated else DiskLocation(pool=POOL, is_shared=True),
    )
