"""Records the Ceph clients of this node's highly available VMs, so that the VMs can be armed."""

from __future__ import annotations

import asyncio

import structlog

from blixard.model.errors import BlixardError
from blixard.model.ha import HaMode
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.ceph_fencing import needs_listing, record_clients
from blixard.reconcile.local_vms import LocalVms
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.plan import is_off
from blixard.state.pools.ceph_clients import blocklisted_disks
from blixard.state.pools.disks import node_blocker

_log = structlog.get_logger(__name__)

POLL_SECONDS = 0.5
RETRY_SECONDS = 3.0


class CephClientLoop:
    """Handles the VMs whose first RBD pool is `pool`, so that a hung Ceph delays no other VM."""

    def __init__(self, ports: ReconcilePorts, pool: str) -> None:
        self._ports = ports
        self._pool = pool
        self._vms = LocalVms(
            ports.node, lambda vm: vm.spec.ha is HaMode.RESTART or bool(vm.ceph_clients)
        )
        self._retry_at: dict[str, float] = {}

    async def run(self) -> None:
        """Run until cancelled."""
        clock = asyncio.get_running_loop().time
        while True:
            await asyncio.sleep(POLL_SECONDS)
            self._vms.refresh(self._ports.state())
            self._retry_at = {uuid: at for uuid, at in self._retry_at.items() if at > clock()}
            for uuid in sorted(self._vms.vms.keys() - self._retry_at.keys()):
                try:
                    await self._record_if_due(uuid)
                except BlixardError as error:
                    _log.info("failed to record Ceph clients", uuid=uuid, error=str(error))
                    self._retry_at[uuid] = clock() + RETRY_SECONDS

    async def _record_if_due(self, uuid: str) -> None:
        lock = self._ports.vm_locks.lock(uuid)
        if lock.locked():
            return
        async with lock:
            if (vm := self._ports.state().vms.get(uuid)) is not None and self._is_due(vm):
                observed = await self._ports.backend.observe(uuid)
                guest = None if observed is None or is_off(observed) else observed
                await record_clients(self._ports, vm, guest)

    def _is_due(self, vm: VmRecord) -> bool:
        ports, state = self._ports, self._ports.state()
        if vm.node != ports.node or not needs_listing(state, vm):
            return False
        disks = blocklisted_disks(state, vm)
        if disks[0].location.pool != self._pool or node_blocker(state, vm, vm.node):
            return False
        # The listing would delay a pending start, which invalidates the record again.
        return vm.settled and not ports.fencing.is_frozen(vm.uuid)
