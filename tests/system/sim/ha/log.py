"""The replicated log of the model. The real rules apply every command."""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple

import msgspec
from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.ha import HaMode
from blixard.model.pool import DiskLocation, PoolMount, PoolRecord, PoolReport, PoolSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.bmc import BmcRecord, BmcSettings, BmcState
from blixard.model.replicated.ha import BanRenewals, ExpireLease, LiftBan
from blixard.model.replicated.health import NodeHealth
from blixard.model.replicated.members import MemberRecord, MemberRole
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.secret import Sealed
from blixard.model.standby import Protect
from blixard.model.vm import VmState
from blixard.model.vm_recovery import RecoverVm
from blixard.state.cluster import ClusterState
from blixard.state.ha import leases
from blixard.state.tables import vms as vm_table
from tests.support.storage.pools import NFS4, OCFS2, with_safe_fencing
from tests.system.sim.ha.world import Event, Storage, World
from tests.system.sim.model_check import InvariantError
from tests.system.sim.moves.cluster import NODES, VM, States, first_state

HOME = NODES[0]
WALL_CLOCK_MS = 1
_TOO_SMALL_MIB = 256
OUTDATED, NEWEST = 0, 1
"""The only renewal numbers in the model. The rules compare renewals only for equality."""


class Commit(NamedTuple):
    """The result of a command. `renews` means that the command changed the lease's renewal."""

    state: int
    accepted: bool
    renews: bool


class Log:
    """Numbers the states and the commands, so that a world consists of small values."""

    def __init__(self, *, may_power_off: bool, storage: Storage = Storage.REPLICAS) -> None:
        state = _first_state(may_power_off)
        if storage is not Storage.REPLICAS:
            state = _on_shared_pool(state, OCFS2 if storage is Storage.SAN else NFS4)
        self.states = States(state)
        self._commands: list[c.Body] = []
        self._numbers: dict[bytes, int] = {}
        self._apply = lru_cache(maxsize=None)(self._applied)
        self.after_fault = lru_cache(maxsize=None)(self._after_fault)
        self._outdate = lru_cache(maxsize=None)(self._outdated)

    def vm(self, state: int) -> VmRecord:
        """Return the only VM."""
        return self.states[state].vms[VM]

    def number(self, body: c.Body) -> int:
        """Return the number of a command."""
        number = self._numbers.setdefault(msgspec.msgpack.encode(body), len(self._commands))
        if number == len(self._commands):
            self._commands.append(body)
        return number

    def command(self, number: int) -> c.Body:
        """Return the command with that number."""
        return self._commands[number]

    def describe(self, command: int) -> str:
        """Return a command's name."""
        return type(self._commands[command]).__name__

    def commit(self, world: World, command: int) -> World | None:
        """Append a command to the log. Return None if the rules refuse the command."""
        result = self._apply(world.log, command)
        if not result.accepted:
            return None
        if result.renews:
            delayed = tuple(sorted(map(self._outdate, world.delayed)))
            return world._replace(log=result.state, silence=0, delayed=delayed)
        return world._replace(log=result.state)

    def has_target(self, number: int) -> bool:
        """Return whether the other nodes could run the VM, without asking the real planner."""
        state = self.states[number]
        return NODES[1] not in state.health and state.nodes[NODES[1]].memory_mib > _TOO_SMALL_MIB

    def _after_fault(self, number: int, event: Event) -> int:
        """Return the state after the nodes have reported a fault, or its end."""
        state, first = self.states[number], self.states[self.states.first]
        if event is Event.STORAGE_LOSS:
            return self.states.number(_without_storage(state), number)
        for name in NODES[1:]:
            if event is Event.TARGET_CAPACITY:
                node = first.nodes[name]
                if state.nodes[name] == node:
                    node = replace(node, memory_mib=_TOO_SMALL_MIB)
                state = vm_table.with_nodes(state, state.nodes.insert(name, node))
            elif name in state.health:
                state = replace(state, health=state.health.remove(name))
            else:
                hung = NodeHealth(hypervisor="hung")
                state = replace(state, health=state.health.insert(name, hung))
        return self.states.number(state, number)

    def _applied(self, number: int, command: int) -> Commit:
        body, before = self._commands[command], self.states[number]
        result = self.states.after_request(number, body)
        if result.accepted and isinstance(body, RecoverVm):
            _check_failover(before, body)
        after = self.states[result.state]
        lease = after.leases.get(HOME)
        if lease is None or (HOME in before.leases and lease.renewal == NEWEST):
            return Commit(result.state, result.accepted, renews=False)
        normal = self.states.number(leases.put(after, replace(lease, renewal=NEWEST)), number)
        return Commit(normal, result.accepted, renews=True)

    def _outdated(self, command: int) -> int:
        """Return a command as it appears after another renewal."""
        body = self._commands[command]
        if isinstance(body, ExpireLease | BanRenewals | LiftBan):
            return self.number(replace(body, renewal=OUTDATED))
        if isinstance(body, RecoverVm) and body.expired_renewal is not UNSET:
            return self.number(replace(body, expired_renewal=OUTDATED))
        return command


def _check_failover(before: ClusterState, body: RecoverVm) -> None:
    replica = before.vms[VM].standby_on(body.node)
    if not before.vms[VM].location.is_shared and (replica is None or replica.taken_at_ms < 0):
        raise InvariantError("the VM fails over to a replica that is older than max_loss")
    if before.ha_disarmed:
        raise InvariantError("the VM fails over although the cluster is disarmed")


def _without_storage(state: ClusterState) -> ClusterState:
    """Change only the reports. The guest keeps running, which is the worst case for safety."""
    vm = state.vms[VM]
    if (pool := state.pools.get("nas")) is not None:
        reports = pool.reports | {HOME: replace(pool.reports[HOME], problem="not mounted")}
        return replace(state, pools=state.pools.insert("nas", replace(pool, reports=reports)))
    state = vm_table.put(state, replace(vm, report=replace(vm.report, state=VmState.PAUSED)))
    return replace(state, health=state.health.insert(HOME, NodeHealth(disk_errors=(VM,))))


def _first_state(may_power_off: bool) -> ClusterState:
    """Return three voters, of which the first has a BMC and a VM with high availability."""
    state = first_state(replicas=True)
    members = {
        name: MemberRecord(name=name, id=number, role=MemberRole.VOTER)
        for number, name in enumerate(NODES, 1)
    }
    vm = state.vms[VM]
    spec = replace(vm.spec, ha=HaMode.RESTART, protect=Protect(copies=2).complete())
    bmc = BmcRecord(
        node=HOME,
        settings=BmcSettings(power_off=may_power_off),
        password=Sealed(key_id="", wrapped_key=b"", box=b"", fingerprint=""),
        revision="1",
        state=BmcState.VERIFIED,
    )
    state = replace(state, members=HashTrieMap(members), bmcs=HashTrieMap({HOME: bmc}))
    return vm_table.put(state, replace(vm, spec=spec))


def _on_shared_pool(state: ClusterState, mount: PoolMount) -> ClusterState:
    """Return the state in which the VM has no replicas, and its disk on a pool of all nodes."""
    pool = PoolRecord(
        spec=PoolSpec(name="nas", path="/mnt/nas", shared=True),
        id="0" * 16,
        reports={node: PoolReport(token=node) for node in NODES},
        verified=tuple(NODES),
    )
    vm = state.vms[VM]
    moved = replace(
        vm,
        spec=replace(vm.spec, pool="nas", protect=Protect()),
        standbys=UNSET,
        root_location=DiskLocation(pool="nas", is_shared=True),
    )
    pools = HashTrieMap({"nas": with_safe_fencing(pool, mount)})
    return vm_table.put(replace(state, pools=pools), moved)
