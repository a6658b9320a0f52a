"""A cluster without IO for tests of high availability: the real rules, and the real planner."""

from __future__ import annotations

from typing import Any

from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.hypervisor.fake.domains import FACTS
from blixard.model.ha import HaMode
from blixard.model.image import ImageFormat
from blixard.model.pool import PoolRecord, PoolReport, PoolSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.ha import ArmVms, RenewLease
from blixard.model.replicated.handover import ConfirmHandover
from blixard.model.replicated.health import NodeHealth, ReportHealth
from blixard.model.replicated.members import MemberRecord, MemberRole
from blixard.model.replicated.pools import ReportPool
from blixard.model.replicated.records import ImageRecord, NodeRecord, Outcome, VmRecord, VmReport
from blixard.model.standby import Protect, ReportStandbys, StandbyRecord
from blixard.model.tenant import stored
from blixard.model.vm import Power, VmSpec, VmState
from blixard.scheduler.ha.expiry import plan_expiries
from blixard.scheduler.ha.failover import plan_failovers
from blixard.scheduler.ha.grace import plan_outage_notes
from blixard.scheduler.ha.handover import plan_handovers
from blixard.scheduler.ha.timings import HaTimings
from blixard.scheduler.ha.unstable_hosts import plan_failure_records
from blixard.scheduler.ha.watch import LeaseWatch, observe
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import new_location
from blixard.state.tables import vms as vm_table
from tests.support.storage.pools import with_safe_fencing

SHA = "a" * 64
START_MS = 1_000_000
GUEST_MEMORY_MIB = 4096
"""The memory that each node has for guests."""


class HaCluster:
    """Nodes ``n1`` to ``nSIZE``, which can all fence themselves. The last node leads.

    The nodes in `down` do not renew their leases, replicate, or confirm handovers.
    """

    def __init__(self, size: int = 3) -> None:
        self.names = tuple(f"n{number}" for number in range(1, size + 1))
        self.leader = self.names[-1]
        self.now_ms = START_MS
        self.down: set[str] = set()
        self.replicates = True
        self.timings = HaTimings()
        self.watch = LeaseWatch()
        self._ready_since_ms: dict[str, int] = {}
        image = ImageRecord(
            name="tiny",
            version="1",
            sha256=SHA,
            format=ImageFormat.RAW,
            size_bytes=1,
            virtual_size_bytes=1,
            holders=self.names,
        )
        members = {
            name: MemberRecord(name=name, id=number, role=MemberRole.VOTER)
            for number, name in enumerate(self.names, start=1)
        }
        state = ClusterState(
            cluster_id="c",
            level=c.FEATURE_LEVEL,
            images=HashTrieMap({image.key: image}),
            members=HashTrieMap(members),
        )
        memory_mib = GUEST_MEMORY_MIB + state.placement_rules.host_memory_mib
        nodes = {
            name: NodeRecord(name=name, memory_mib=memory_mib, cpus=16, offer=FACTS.offer)
            for name in self.names
        }
        self.state = vm_table.with_nodes(state, HashTrieMap(nodes))
        self.run(1)
        for name in self.names:
            self.renew(name)

    def command(self, body: c.Body, proposer: str = "") -> c.Command:
        return c.Command(
            level=c.FEATURE_LEVEL,
            at_ms=self.now_ms,
            age_ms=self.now_ms,
            proposer=proposer or self.leader,
            body=body,
        )

    def propose(self, body: c.Body, proposer: str = "") -> Outcome:
        self.state, outcome = apply(self.state, self.command(body, proposer))
        return outcome

    def commit(self, body: c.Body, proposer: str = "") -> None:
        outcome = self.propose(body, proposer)
        assert outcome.code is None, outcome

    def vm(self, name: str = "web") -> VmRecord:
        return self.state.vms[name]

    def renew(self, node: str, **fields: Any) -> None:
        body = RenewLease(
            node=node, sent_at_ms=self.now_ms, lease_ms=30_000, guard=True, watchdog_ms=15_000
        )
        self.commit(replace(body, **fields), node)

    def arming(self, name: str = "web") -> ArmVms:
        vm = self.vm(name)
        return ArmVms(
            epochs={name: vm.permit_epoch},
            turn=self.state.leases[vm.node].turn,
            shared=(name,) if vm.is_fenced_by_kill else UNSET,
        )

    def add_vm(
        self, name: str = "web", node: str = "n1", replicas: str = "n2", **spec: Any
    ) -> None:
        """Add a running VM, whose UUID is its name, and arm it if it has high availability."""
        defaults = {
            "ha": HaMode.RESTART,
            "memory_mib": 128,
            "protect": Protect(copies=len(replicas.split()), every_seconds=60),
        }
        record = VmRecord(
            name=name,
            tenant=stored(spec.pop("tenant", "")),
            uuid=name,
            spec=VmSpec(name=name, image="tiny:1", vcpus=1, **(defaults | spec)),
            node=node,
            image="tiny:1",
            image_sha256=SHA,
            image_format=ImageFormat.RAW,
            disk_bytes=1,
            power=Power.RUNNING,
            power_generation=1,
            root_location=new_location(self.state, spec.get("pool", "")),
        )
        self.commit(c.CreateVm(vm=record))
        self.report(name, VmState.RUNNING)
        self.replicate(name, **dict.fromkeys(replicas.split(), 0))
        self.commit(self.arming(name), node)

    def add_pool_vm(self, name: str = "web", node: str = "n1", **spec: Any) -> None:
        """Like `add_vm`, on the shared pool ``nas``, which all nodes can use."""
        if not self.state.pools:
            report = PoolReport(token="t", size_mib=1 << 20, free_mib=1 << 20)
            pool = PoolRecord(
                spec=PoolSpec(name="nas", path="/mnt/nas", shared=True),
                id="0" * 16,
                reports=dict.fromkeys(self.names, report),
                verified=self.names,
            )
            self.state = replace(self.state, pools=HashTrieMap({"nas": with_safe_fencing(pool)}))
        self.add_vm(name, node, replicas="", pool="nas", **spec)

    def report_pool(self, node: str, problem: str, **fields: Any) -> None:
        pool = self.state.pools["nas"]
        report = replace(pool.reports[node], problem=problem, **fields)
        self.commit(ReportPool(name="nas", id=pool.id, report=report), node)

    def report_health(self, node: str, **faults: Any) -> None:
        self.commit(ReportHealth(health=NodeHealth(**faults)), node)

    def fill_disk(self, name: str = "web") -> None:
        """Report that a full data disk has paused the guest."""
        self.report(name, VmState.PAUSED)
        self.report_health(
            self.vm(name).node, data_disk="the data disk is full", disk_errors=(name,)
        )

    def report(self, name: str, vm_state: VmState) -> None:
        vm = self.vm(name)
        if vm.recovering:
            finish = c.FinishRecovery(uuid=name, epoch=vm.permit_epoch, copy_at_ms=self.now_ms)
            self.commit(finish, vm.node)
        report = VmReport(state=vm_state, power_generation=vm.power_generation)
        self.commit(c.ReportVm(uuid=name, report=report), vm.node)

    def replicate(self, name: str = "web", **lag_seconds: int) -> None:
        """Record the VM's replicas, each with its lag."""
        replicas = tuple(
            StandbyRecord(node=node, checkpoint="c", taken_at_ms=self.now_ms - lag * 1000)
            for node, lag in lag_seconds.items()
        )
        vm = self.vm(name)
        self.commit(ReportStandbys(uuid=name, epoch=vm.permit_epoch, standbys=replicas), vm.node)

    def run(self, seconds: int, *, has_quorum: bool = True) -> None:
        """Let time pass. The nodes renew every 5 s, and the leader acts every second."""
        for _ in range(seconds):
            self.now_ms += 1000
            if has_quorum and self.now_ms % 5000 == 0:
                self._act_as_nodes()
            self.watch = observe(
                self.watch,
                self.state,
                self.now_ms,
                has_leader=has_quorum,
                is_leader=has_quorum,
                timings=self.timings,
            )
            for note in plan_outage_notes(self.state, self.watch, self.timings):
                self.commit(note)
            for record in plan_failure_records(
                self.state, self.watch, age_ms=self.now_ms, timings=self.timings
            ):
                self.commit(record)
            for expiry in plan_expiries(self.state, self.watch, self.timings):
                self.commit(expiry)
            for failover in plan_failovers(
                self.state, self.watch, age_ms=self.now_ms, timings=self.timings
            ):
                self.commit(failover)
            steps, self._ready_since_ms = plan_handovers(
                self.state,
                self._ready_since_ms,
                now_ms=self.now_ms,
                age_ms=self.now_ms,
                timings=self.timings,
            )
            for step in steps if has_quorum else ():
                self.commit(step)

    def seconds_until_failover(self, name: str = "web", limit: int = 1000) -> int | None:
        """Run until the VM has another node, and return the time; None if it stays."""
        node = self.vm(name).node
        for seconds in range(1, limit + 1):
            self.run(1)
            if self.vm(name).node != node:
                return seconds
        return None

    def fail(self, *nodes: str) -> None:
        """Let the nodes renew for the last time."""
        for node in nodes:
            self.renew(node)
        self.down.update(nodes)

    def _act_as_nodes(self) -> None:
        for node in sorted(set(self.names) - self.down):
            self.renew(node)
            for vm in self.state.vms_on(node):
                if vm.current_handover is not None:
                    self.commit(ConfirmHandover(uuid=vm.uuid, id=vm.current_handover.id), node)
            for vm in self.state.vms_on(node) if self.replicates else ():
                if not vm.recovering:
                    self.replicate(vm.name, **{replica.node: 0 for replica in vm.kept_standbys})
