"""Saves in the backup stores what the state knows about the backups of this node's VMs.

The state forgets old drills and verifications, and is lost with the cluster. Off-site runs pass the
saved findings on to the buckets.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial

import structlog

from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_and_wait_all
from blixard.backups.catalog import save_recorded_findings
from blixard.model.errors import BlixardError
from blixard.reconcile.backup.ports import BackupPorts
from blixard.state.backup.drills import results_of
from blixard.state.vm.verification import verification_of

_log = structlog.get_logger(__name__)

CHECK_SECONDS = 1.0
"""The minimum interval between two searches for new findings."""
RETRY_SECONDS = 300.0


class FindingsLoop:
    """Runs until closed. Each store has its own task, so that a hung store delays no other store.

    :param on_failure: called if the loop itself crashes.
    """

    def __init__(self, ports: BackupPorts, on_failure: Callable[[BaseException], None]) -> None:
        self._ports, self._on_failure = ports, on_failure
        self._tasks: set[asyncio.Task[None]] = set()

    def start(self) -> None:
        """Start the loop. The consensus engine must have started."""
        self._tasks = {
            spawn_restarting(
                partial(self._run, store), name="backup findings", on_failure=self._on_failure
            )
            for store in self._ports.stores.paths
        }

    async def close(self) -> None:
        """Stop the loop."""
        await cancel_and_wait_all(self._tasks)

    async def _run(self, store: str) -> None:
        state, saved = self._ports.state, dict[str, object]()
        async for _ in self._ports.watch(lambda: (state().drills, state().vms)):
            results = self._check_results()
            changed = {uuid for uuid in results if results[uuid] != saved.get(uuid)}
            while changed:
                if await self._try_save(store, changed):
                    break
                await asyncio.sleep(RETRY_SECONDS)
            saved = results
            await asyncio.sleep(CHECK_SECONDS)

    def _check_results(self) -> dict[str, object]:
        """Return a value for each checked VM that changes with each new result."""
        state, results = self._ports.state(), dict[str, object]()
        for vm in state.vms_on(self._ports.node):
            drills, verification = results_of(state, vm.uuid), verification_of(vm)
            if drills or verification:
                results[vm.uuid] = (drills, vm.permit_epoch, verification and verification.state)
        return results

    async def _try_save(self, store: str, uuids: set[str]) -> bool:
        ports = self._ports
        try:
            # The state of a node that has just started may describe disks that no longer exist.
            await ports.read_index()
            await save_recorded_findings(ports.stores, ports.state, uuids, store=store)
        except BlixardError as error:
            _log.info("failed to save the verdicts of backups", store=store, error=error.message)
        except Exception:  # bad data in a store must not crash the daemon
            _log.exception("unexpected error while saving the verdicts of backups", store=store)
        else:
            return True
        return False
