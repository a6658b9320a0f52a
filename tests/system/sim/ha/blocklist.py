"""The model check of fencing on an RBD pool: no old client can write after a takeover.

The model assumes the worst about the lease. The VM is always armed, and may fail over at any time
while n1 continues, as it does when a host is frozen together with its watchdog. The real rules
apply each command, and the real functions of `ceph_fencing` take the nodes' steps.

The search cannot store a running coroutine. A `Job` therefore stores the replies that its calls
have had, and each step runs the job again up to the next call.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator
from functools import lru_cache
from types import SimpleNamespace
from typing import Any, NamedTuple, cast
from unittest.mock import patch

from msgspec.structs import replace
from structlog.testing import capture_logs

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.ceph.blocklist import ImageLock
from blixard.hypervisor.ceph.connection import CephConnection
from blixard.hypervisor.host.layout import RbdLayout
from blixard.hypervisor.storage import rbd_fencing
from blixard.hypervisor.storage.drivers import StorageDrivers
from blixard.model.errors import BlixardError, Code
from blixard.model.ha import LeaseState
from blixard.model.replicated.commands import Body
from blixard.model.replicated.ha import LeaseRecord
from blixard.model.replicated.records import Outcome
from blixard.model.vm_recovery import FinishRecovery, RecoverVm
from blixard.reconcile import ceph_fencing
from blixard.state.cluster import ClusterState
from blixard.state.ha import leases
from blixard.state.pools.ceph_clients import is_complete
from blixard.state.tables import vms as vm_table
from tests.support.storage.pools import as_rbd_pool
from tests.system.sim.ha.log import HOME, Log
from tests.system.sim.ha.world import Storage
from tests.system.sim.model_check import DEPTH_MAX, ModelCheck, SearchResult
from tests.system.sim.moves.cluster import NODES, VM

START, RECORD, TAKE_OVER = "start the guest", "record the clients", "take the VM over"
_CONNECTION = CephConnection(pool_id="0" * 16, monitors=(), pool="vms", user="", key="")
_DISK = str(RbdLayout(_CONNECTION.pool, _CONNECTION.pool_id).root_disk(VM))


class Job(NamedTuple):
    """Work under the VM's lock. `known` and `guest` are what the node saw at the beginning."""

    kind: str
    known: int
    guest: str
    replies: tuple[Any, ...] = ()


class Host(NamedTuple):
    """A node. `guest` is the Ceph client of its QEMU process, or ''."""

    job: Job | None = None
    guest: str = ""


class World(NamedTuple):
    """One state of the model. A client's name begins with the name of its node.

    :param starts: how many more times a node may try to start the guest.
    :param delays: how many more commands may be delayed.
    :param unsent: the killed clients whose kernel still has a write to deliver.
    :param delayed: the commands that can still be committed, each with its proposer.
    """

    log: int
    starts: int
    delays: int
    hosts: tuple[Host, Host] = (Host(), Host())
    watchers: frozenset[str] = frozenset()
    lock_owner: str = ""
    blocklist: frozenset[str] = frozenset()
    unsent: frozenset[str] = frozenset()
    delayed: tuple[tuple[int, int], ...] = ()


Transition = tuple[bool, str, World]


class _NextCallError(Exception):
    """Ends a run of a job at the first call that has no reply yet."""


class _Run:
    """One run of a job. It is the node's ports, and also stands in for the module `blocklist`."""

    def __init__(self, search: BlocklistSearch, node: int, job: Job) -> None:
        self._search, self._job, self._replies = search, job, iter(job.replies)
        self._known, self.node = job.known, NODES[node]

    def state(self) -> ClusterState:
        return self._search.states[self._known]

    @property
    def pools(self) -> SimpleNamespace:
        drivers = StorageDrivers()
        drivers.rbd.use_pools(lambda pool_id: _CONNECTION)
        return SimpleNamespace(
            drivers=drivers,
            fenced_clients=set(),
            paths=SimpleNamespace(disk=lambda disk: _DISK),
            clients=lambda disk: drivers.rbd.clients(_DISK, in_thread),
        )

    async def read_index(self) -> None:
        self._known = self._call("read the log")

    async def propose(self, body: Body) -> Outcome:
        self._known, is_accepted = self._call("propose", self._search.number(body))
        return Outcome(code=None if is_accepted else Code.CONFLICT)

    async def list_watchers(self, connection: object, image: str) -> set[str]:
        return set(self._call("list the watchers"))

    async def list_locks(self, connection: object, image: str) -> list[ImageLock]:
        owner = self._call("list the locks")
        return [ImageLock("", "", owner)] if owner else []

    async def fence(self, connection: object, addresses: Collection[str]) -> None:
        self._call("fence", frozenset(addresses))

    fence_exited = fence

    async def break_lock(self, connection: object, image: str, lock: ImageLock) -> None:
        self._call("break the lock", lock.address)

    async def next_call(self) -> tuple[Any, ...] | None:
        """Return the job's next call, or None if the job has ended."""
        try:
            with patch.object(rbd_fencing, "blocklist", self):
                await self._work()
        except _NextCallError as call:
            return call.args
        except BlixardError:
            pass
        return None

    async def _work(self) -> None:
        ports, vm = cast("Any", self), self.state().vms[VM]
        if self._job.kind == RECORD:
            guest = cast("Any", SimpleNamespace(volumes=())) if self._job.guest else None
            await ceph_fencing.record_clients(ports, vm, guest)
        elif self._job.kind == TAKE_OVER:
            await ceph_fencing.fence_previous_node(ports, vm)
            await self.propose(FinishRecovery(uuid=VM, epoch=vm.permit_epoch, copy_at_ms=0))
        else:
            await ceph_fencing.prepare_new_clients(ports, VM, is_guest_off=True)
            self._call("open the image")

    def _call(self, *call: object) -> Any:
        for reply in self._replies:
            return reply
        raise _NextCallError(*call)


class BlocklistSearch(ModelCheck[World]):
    """Explores all orders of the nodes' calls, the failover, and Ceph's timeouts.

    Safety: once n2 has taken the VM over, Ceph rejects every client of n1 that could still write.
    Also, a node's running guest is never fenced by that node. Liveness: the record of the clients
    always becomes complete again.
    """

    def __init__(self, starts: int = 2, delays: int = 1) -> None:
        log = Log(may_power_off=False, storage=Storage.SHARED)
        self.states, self.number, self._command = log.states, log.number, log.command
        self._runner = asyncio.Runner()
        self._next_call = lru_cache(maxsize=None)(self._run)
        self._commit = lru_cache(maxsize=None)(self._committed)
        first = self.states.number(_armed_on_rbd(self.states[self.states.first]), 0)
        super().__init__(World(first, starts, delays))

    def run(self, depth: int = DEPTH_MAX) -> SearchResult:
        with self._runner, capture_logs():
            return super().run(depth)

    def violation(self, world: World) -> str:
        vm, (old, new) = self.states[world.log].vms[VM], world.hosts
        if vm.node == HOME:
            return "n1 has fenced its own guest" if old.guest in world.blocklist else ""
        writers = {old.guest, *world.unsent} - {""} - world.blocklist
        if not vm.recovering and any(client.startswith(HOME) for client in writers):
            return f"a process on {HOME} can still write to the disk that {vm.node} uses"
        return "n2 has fenced its own guest" if new.guest in world.blocklist else ""

    def is_terminal(self, world: World) -> bool:
        state = self.states[world.log]
        return is_complete(state, state.vms[VM]) and not state.vms[VM].recovering

    def transitions(self, world: World) -> Iterator[Transition]:
        for node, host in enumerate(world.hosts):
            yield from self._job_steps(world, node) if host.job else self._new_jobs(world, node)
            yield from _guest_events(world, node)
        yield from _ceph_events(world)
        for at, (node, command) in enumerate(world.delayed):
            rest = world.delayed[:at] + world.delayed[at + 1 :]
            log, _ = self._commit(world.log, node, command)
            yield False, "a delayed command is committed", world._replace(log=log, delayed=rest)
        if (vm := self.states[world.log].vms[VM]).node == HOME:
            body = RecoverVm(uuid=VM, expect_revision=vm.revision, node=NODES[1], expired_renewal=1)
            log, _ = self._commit(world.log, 1, self.number(body))
            yield False, "the leader fails the VM over", world._replace(log=log)

    def _new_jobs(self, world: World, node: int) -> Iterator[Transition]:
        """A job begins on the newest state, which `require_own` ensures for a start."""
        state, guest = self.states[world.log], world.hosts[node].guest
        if (vm := state.vms[VM]).node != NODES[node]:
            return
        is_due = {
            TAKE_OVER: vm.recovering,
            RECORD: ceph_fencing.needs_listing(state, vm),
            START: world.starts and not (guest or vm.recovering),
        }
        for kind in filter(is_due.get, is_due):
            after = _with_host(world, node, job=Job(kind, world.log, guest))
            after = after._replace(starts=world.starts - (kind == START))
            yield kind != START, f"{NODES[node]} begins to {kind}", after

    def _job_steps(self, world: World, node: int) -> Iterator[Transition]:
        job = cast("Job", world.hosts[node].job)
        ended = _with_host(world, node, job=None)
        if (call := self._next_call(node, job)) is None:
            yield True, f"{NODES[node]} ends its job", ended
            return
        yield False, f"the daemon of {NODES[node]} crashes", ended
        if call[0] == "propose" and world.delays:
            delayed = (*world.delayed, (node, call[1]))
            after = ended._replace(delays=world.delays - 1, delayed=delayed)
            yield False, f"a command of {NODES[node]} is delayed", after
        reply, after = self._answer(world, node, *call)
        after = _with_host(after, node, job=job._replace(replies=(*job.replies, reply)))
        yield True, f"{NODES[node]} calls: {call[0]}", after

    def _answer(self, world: World, node: int, call: str, value: Any = None) -> tuple[Any, World]:
        if call == "propose":
            result = self._commit(world.log, node, value)
            return result, world._replace(log=result[0])
        if call == "fence":
            blocklist = world.blocklist | value
            return None, world._replace(blocklist=blocklist, watchers=world.watchers - blocklist)
        if call == "break the lock":
            return None, world._replace(lock_owner="") if world.lock_owner == value else world
        if call == "open the image":
            client = f"{NODES[node]}/{world.starts}"
            opened = world._replace(watchers=world.watchers | {client})
            return None, _with_host(opened, node, guest=client)
        replies = {
            "read the log": world.log,
            "list the watchers": world.watchers,
            "list the locks": world.lock_owner,
        }
        return replies[call], world

    def _run(self, node: int, job: Job) -> tuple[Any, ...] | None:
        return self._runner.run(_Run(self, node, job).next_call())

    def _committed(self, log: int, node: int, command: int) -> tuple[int, bool]:
        result = self.states.after_proposal(log, node, self._command(command))
        return result.state, result.accepted


def _guest_events(world: World, node: int) -> Iterator[Transition]:
    if not (client := world.hosts[node].guest):
        return
    killed = _with_host(world, node, guest="")
    if world.lock_owner == client:
        killed = killed._replace(unsent=world.unsent | {client})
    yield False, f"the QEMU of {client} is killed", killed
    if client in world.blocklist:
        return
    connected = world._replace(watchers=world.watchers | {client})
    yield True, f"{client} connects again", connected
    # A live owner passes the lock on. Ceph fences a dead owner for an hour, which outlasts its
    # kernel's attempts to deliver a write.
    unsent = world.unsent - {world.lock_owner}
    yield False, f"{client} writes", connected._replace(lock_owner=client, unsent=unsent)


def _ceph_events(world: World) -> Iterator[Transition]:
    guests = {host.guest for host in world.hosts}
    # All watches have the same timeout, so the watch of a client that has died ends first.
    for client in sorted(world.watchers - guests or world.watchers):
        after = world._replace(watchers=world.watchers - {client})
        yield client not in guests, f"Ceph forgets the silent client {client}", after


def _with_host(world: World, node: int, **changes: Any) -> World:
    changed = world.hosts[node]._replace(**changes)
    return world._replace(hosts=(world.hosts[0], changed) if node else (changed, world.hosts[1]))


def _armed_on_rbd(state: ClusterState) -> ClusterState:
    pool, vm = as_rbd_pool(state.pools["nas"]), state.vms[VM]
    state = replace(state, pools=state.pools.insert("nas", pool))
    state = leases.put(state, LeaseRecord(node=HOME, renewal=1, state=LeaseState.EXPIRED))
    return vm_table.put(state, replace(vm, armed_epoch=vm.permit_epoch))
