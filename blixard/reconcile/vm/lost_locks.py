"""Recovers the guests that an I/O error on a shared pool has paused.

If an NFS server or Ceph has revoked a host's locks, all I/O of the processes that held those locks
fails, even after the storage is back. The kernel does not tell a process that this is the cause.
So once the pool is available, the guest is resumed. If the guest pauses again, only a new QEMU
process helps, and a highly available VM is restarted.

Both steps are ordinary power requests, which are audited and survive a restart of the daemon.
"""

from __future__ import annotations

import asyncio
import time
from typing import NamedTuple

import structlog

from blixard.model.errors import BlixardError, Code
from blixard.model.ha import HaMode
from blixard.model.replicated.commands import ChangeVm
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, PowerAction, VmState
from blixard.reconcile.local_vms import LocalVms
from blixard.reconcile.ports import ReconcilePorts
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.pools.disks import disks_of, node_blocker
from blixard.state.pools.locks import shared_pools_of

_log = structlog.get_logger(__name__)

POLL_SECONDS = 2.0
STABLE_SECONDS = 30.0
"""A guest that runs this long after it was resumed has recovered."""
RESTART_PAUSE_SECONDS = 600.0
"""The least time between two restarts of a VM, because a restart does not repair a damaged disk."""


class _Resume(NamedTuple):
    power_generation: int
    at: float


def _is_stuck(vm: VmRecord) -> bool:
    return vm.settled and vm.power is Power.RUNNING and vm.state is VmState.PAUSED


class LostLockRecovery:
    """Recovers this node's VMs whose first shared pool is `pool`."""

    def __init__(self, ports: ReconcilePorts, pool: str) -> None:
        self._ports = ports
        self._pool = pool
        self._stuck = LocalVms(ports.node, _is_stuck)
        self._resumes: dict[str, _Resume] = {}
        self._restarted_at: dict[str, float] = {}

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            await asyncio.sleep(POLL_SECONDS)
            self._stuck.refresh(self._ports.state())
            self._forget_old_attempts()
            for vm in self._stuck.vms.values():
                try:
                    await self._recover(vm)
                except BlixardError as error:
                    _log.info("failed to recover a paused guest", vm=vm.name, error=str(error))

    def _forget_old_attempts(self) -> None:
        now = time.monotonic()
        self._resumes = {
            uuid: resume
            for uuid, resume in self._resumes.items()
            if uuid in self._stuck.vms or now - resume.at < STABLE_SECONDS
        }
        self._restarted_at = {
            uuid: at for uuid, at in self._restarted_at.items() if now - at < RESTART_PAUSE_SECONDS
        }

    async def _recover(self, vm: VmRecord) -> None:
        state = self._ports.state()
        pools = shared_pools_of(state, vm)
        if (
            not pools
            or pools[0].spec.name != self._pool
            or vm_activities.wait_reason(state, vm, Action.RESUME)
        ):
            return
        if node_blocker(state, vm, vm.node):
            self._resumes.pop(vm.uuid, None)  # The outage explains why the guest paused again.
            return
        observed = await self._ports.backend.observe(vm.uuid)
        if observed is None or not observed.has_io_error:
            return
        resume = self._resumes.get(vm.uuid)
        if resume is None or resume.power_generation < vm.power_generation:
            if await self._request(vm, PowerAction.RESUME):
                self._resumes[vm.uuid] = _Resume(vm.power_generation + 1, time.monotonic())
            return
        has_relapsed = resume.power_generation == vm.power_generation
        may_restart = vm.spec.ha is HaMode.RESTART and vm.uuid not in self._restarted_at
        if has_relapsed and may_restart and await self._request(vm, PowerAction.RESTART):
            self._restarted_at[vm.uuid] = time.monotonic()

    async def _request(self, vm: VmRecord, action: PowerAction) -> bool:
        """Request a power action. Return False if the request should be repeated."""
        ports = self._ports
        await ports.pools.require_own(disks_of(ports.state(), vm))
        _log.warning("recovering a guest from an I/O error", vm=vm.name, action=action.value)
        outcome = await ports.propose(
            ChangeVm(
                uuid=vm.uuid,
                expect_revision=vm.revision,
                spec=vm.spec,
                power=Power.RUNNING,
                action=action,
                stop_force=action is PowerAction.RESTART,
            )
        )
        if outcome.code is not None:
            _log.warning("recovery of a guest refused", vm=vm.name, error=outcome.message)
        return outcome.code is not Code.CONFLICT
