"""The target's side of replication: receives VM replicas and removes obsolete replicas.

A run permit is the fencing token (node and epoch) that allows one node to run a VM.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial

import structlog
from msgspec import UNSET, UnsetType

from blixard.aiokit.tasks import spawn
from blixard.hypervisor.bulk.budget import JobKind
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.descriptions import DataKind, DataRef
from blixard.model.standby import LoseStandby, ReplicaFault, StandbyRecord
from blixard.reconcile.deletion.gate import DeletionRefusedError
from blixard.reconcile.deletion.rules import Cause
from blixard.reconcile.replica_gate import admit_replica, remove_replica
from blixard.reconcile.replication.old_disk_bases import old_disk_bases
from blixard.reconcile.replication.ports import ConnectionHandler, ReplicationPorts
from blixard.reconcile.replication.scrub import ReplicaScrubber
from blixard.replication.index import ReplicaCheckpoint, ReplicaDamagedError
from blixard.replication.protocol import ReplicationConnection
from blixard.replication.receiving import receive
from blixard.state.feature_levels import upgrade_is_finished
from blixard.state.pools.replicas import replica_pool

_log = structlog.get_logger(__name__)

RESYNC_SECONDS = 600.0
"""How often to check that the replicas still exist.

The replica of a stopped VM gets no updates, so its loss would otherwise go unnoticed.
"""
RETRY_SECONDS = 5.0
CATCH_UP_SECONDS = 5.0


class ReplicationTargetLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(
        self, ports: ReplicationPorts, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._ports = ports.vms
        self._transport = ports.transport
        self._damage_callback = ports.on_damage
        self._scrubber = ReplicaScrubber(ports)
        self._on_failure = on_failure
        self._wakeup = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []
        self._transfers: dict[asyncio.Task[None], ReplicationConnection] = {}
        self._closed = False
        self._has_failed = False
        self._awaits_migration = False  # A migration may delay the removal of a replica.
        self._once_needed: set[str] = set()  # This process has seen a record of these replicas.

    def start(self) -> None:
        """Start the loop. The hypervisor backend must be open."""
        self._transport.serve(self._admit)
        self._ports.replicas.on_damage = self._on_damage
        for work in (self._watch_state(), self._run(), self._scrubber.run()):
            self._tasks.append(spawn(work, name="holder", on_failure=self._on_failure))

    async def close(self) -> None:
        """Stop the loop. Partly received checkpoints are saved if that takes only a few seconds."""
        self._closed = True
        for replication_connection in self._transfers.values():
            replication_connection.shut_down()
        if self._transfers:
            await asyncio.wait(self._transfers, timeout=RETRY_SECONDS)
        tasks = [*self._tasks, *self._transfers]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _on_damage(self) -> None:
        self._damage_callback()
        self._wakeup.set()

    async def _admit(self, peer: str, uuid: str, epoch: int) -> ConnectionHandler:
        await self._catch_up()
        self._check_permit(peer, uuid, epoch)
        ports, state = self._ports, self._ports.state()
        pool_id = ports.pools.id_of(replica_pool(state, state.vms[uuid], ports.node))
        await ports.descriptions.before_change(DataRef(DataKind.REPLICA, uuid))
        await admit_replica(ports, uuid)
        self._once_needed.add(uuid)
        await ports.replicas.place(uuid, pool_id, unless=partial(self._is_recorded_complete, uuid))
        return partial(self._serve, peer, uuid, epoch)

    async def _catch_up(self) -> None:
        try:
            async with asyncio.timeout(CATCH_UP_SECONDS):
                await self._ports.read_index()
        except TimeoutError as error:
            why = f"node {self._ports.node} has no quorum and cannot verify the run permit"
            raise BlixardError(Code.UNAVAILABLE, why) from error

    def _check_permit(self, peer: str, uuid: str, epoch: int) -> None:
        vm = self._ports.state().vms.get(uuid)
        if vm is None or (vm.node, vm.permit_epoch) != (peer, epoch):
            raise BlixardError(
                Code.PERMISSION_DENIED, f"node {peer} does not hold the run permit of the VM"
            )
        if not self._is_assigned(uuid):
            why = f"node {self._ports.node} is not a replica node of VM {vm.name}"
            raise BlixardError(Code.FAILED_PRECONDITION, why)
        migration = self._ports.state().operations.get(vm.moving or "")
        if migration is not None and migration.target == self._ports.node:
            # The migration may be writing into the replica. Accepting a delayed replication
            # transfer would roll those writes back.
            raise BlixardError(Code.CONFLICT, f"VM {vm.name} is migrating to this node")

    def _is_needed(self, uuid: str) -> bool:
        """Return whether this node must keep a VM's replica.

        That includes a VM that is migrating away from this node, because the VM's disks here may
        become its replica.
        """
        vm = self._ports.state().vms.get(uuid)
        is_leaving = vm is not None and vm.node == self._ports.node and bool(vm.moving)
        return is_leaving or self._is_assigned(uuid)

    def _is_assigned(self, uuid: str) -> bool:
        return uuid in self._ports.state().replicas_by_node.get(self._ports.node, ())

    def _serve(self, peer: str, uuid: str, epoch: int, connection: socket.socket) -> None:
        if self._closed:
            connection.close()
            return

        async def check_permit() -> None:
            # If no quorum is reachable, use the local state so that replication continues. That is
            # safe, because a failover to this node begins only after the local state shows the new
            # run permit, and the check below then rejects the old sender.
            with suppress(BlixardError):
                await self._catch_up()
            self._check_permit(peer, uuid, epoch)

        def on_done(task: asyncio.Task[None]) -> None:
            connection.close()
            del self._transfers[task]
            self._scrubber.wake(uuid)
            if not self._is_assigned(uuid):
                self._wakeup.set()

        async def work() -> None:
            async with self._ports.bulk.job(JobKind.REPLICATION):
                await receive(
                    replication_connection,
                    self._ports.replicas,
                    uuid,
                    epoch,
                    check_permit=check_permit,
                    old_disks=await old_disk_bases(self._ports, uuid),
                )

        replication_connection = ReplicationConnection(connection, peer)
        task = spawn(work(), name=f"replica of {uuid}", on_failure=self._on_failure)
        self._transfers[task] = replication_connection
        task.add_done_callback(on_done)

    async def _watch_state(self) -> None:
        ports = self._ports

        def watched() -> tuple[object, ...]:
            # A late report from the VM's node can list a damaged replica as complete again. This
            # node must then report the damage again. It therefore watches all VM records for as
            # long as a damaged replica is listed as complete.
            state = ports.state()
            listed = any(self._is_recorded_complete(uuid) for uuid in ports.replicas.damaged)
            watches_vms = listed or self._awaits_migration
            replicas = state.replicas_by_node.get(ports.node)
            return replicas, state.vms if watches_vms else None, state.restore_pause

        async for _ in ports.watch(watched):
            self._once_needed.update(ports.state().replicas_by_node.get(ports.node, ()))
            self._wakeup.set()

    def _is_recorded_complete(self, uuid: str) -> bool:
        """Return whether the state lists this node's replica of the VM as complete."""
        vm = self._ports.state().vms.get(uuid)
        replica = None if vm is None else vm.standby_on(self._ports.node)
        return replica is not None and replica.is_whole

    async def _run(self) -> None:
        while True:
            self._wakeup.clear()  # Cleared before the work, so that no wake-up is lost.
            self._has_failed = False
            try:
                await self._remove_obsolete_replicas()
                await self._report_lost_replicas()
                seconds = RETRY_SECONDS if self._has_failed else RESYNC_SECONDS
            except BlixardError as error:
                _log.warning("failed to reconcile the replicas on this node", error=str(error))
                seconds = RETRY_SECONDS
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    await self._wakeup.wait()

    @contextmanager
    def _continue_after_error(self, uuid: str) -> Iterator[None]:
        """Retry one replica later, so that an unavailable pool does not hold up the others."""
        try:
            yield
        except BlixardError as error:
            _log.warning("failed to reconcile a replica", uuid=uuid, error=str(error))
            self._has_failed = True

    async def _remove_obsolete_replicas(self) -> None:
        store = self._ports.replicas
        unassigned = [uuid for uuid in await store.uuids() if not self._is_assigned(uuid)]
        self._awaits_migration = bool(unassigned)
        unassigned = [uuid for uuid in unassigned if not self._is_needed(uuid)]
        if unassigned:
            # Catch up with the log before removing replicas. While the log is being replayed, the
            # state may not list a needed replica yet.
            await self._catch_up()
        for uuid in unassigned:
            cause = Cause.EXPIRED if uuid in self._once_needed else Cause.UNRECORDED
            is_needed = partial(self._is_needed, uuid)
            if not is_needed():
                # The gate reports a refusal, and the end of a pause wakes this loop.
                with self._continue_after_error(uuid), suppress(DeletionRefusedError):
                    await remove_replica(self._ports, uuid, cause, unless=is_needed)
                    if not is_needed():
                        _log.info("removed an obsolete replica", uuid=uuid)
                        self._once_needed.discard(uuid)

    async def _report_lost_replicas(self) -> None:
        node, state = self._ports.node, self._ports.state()
        for uuid in state.replicas_by_node.get(node, ()):
            vm = state.vms[uuid]
            if (replica := vm.standby_on(node)) is None or not replica.is_whole:
                continue
            if vm.node == node and uuid not in self._ports.replicas.damaged:
                continue  # A failover is promoting the replica to the VM's disks.
            why, fault = "", ReplicaFault.OTHER
            older: StandbyRecord | UnsetType = UNSET
            with self._continue_after_error(uuid):
                try:
                    if not (found := await self._ports.replicas.complete_checkpoint(uuid)):
                        why = "the replica is missing on its node"
                    elif upgrade_is_finished(state) and _is_older(found, replica):
                        why = "the replica has gone back in time on its node"
                        if found.image == vm.image_sha256:
                            older = found.as_record(node, replica.size_bytes)
                except ReplicaDamagedError as error:
                    why, fault = error.message, ReplicaFault.DAMAGED
            if why:
                _log.error("replica lost", vm=vm.name, why=why)
                lost = LoseStandby(uuid, node, replica.checkpoint, why, fault, older)
                await self._ports.propose(lost)


def _is_older(found: ReplicaCheckpoint, recorded: StandbyRecord) -> bool:
    is_earlier = (found.epoch, found.taken_at_ms) < (recorded.epoch, recorded.taken_at_ms)
    return is_earlier and found.checkpoint != recorded.checkpoint
