"""The daemon's part in a shutdown of its host, before the daemon itself stops.

The node announces the shutdown and stops its guests. Meanwhile it keeps voting and receiving
replicas, because the other hosts may be shutting down too.
"""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

import structlog

from blixard.daemon.host.systemd import notify
from blixard.daemon.runtime import NodeRuntime
from blixard.model.ha import HOST_SHUTDOWN_SECONDS_MAX
from blixard.model.requests import PowerProgress
from blixard.reconcile.host import power_progress, shutdown
from blixard.reconcile.host.guest_shutdown import GuestShutdown
from blixard.reconcile.host.shutdown import ShutdownPlan
from blixard.state.feature_levels import is_too_old_to_serve

_log = structlog.get_logger(__name__)

REQUEST_FILE = Path("/run/blixard-shutdown")
"""Asks for an ordered shutdown, and contains its time budget in seconds."""
REQUEST_MAX_AGE_SECONDS = 300
"""An older request is left over from a shutdown that never began."""
ANSWER_MAX_AGE_SECONDS = 8.0
"""A busy node can miss a question, so its last answer stays valid for this long."""
EXIT_SECONDS = 150
"""The time that systemd allows beyond the plan, for the last writes and the daemon's exit."""


def read_plan(default_seconds: int) -> ShutdownPlan:
    """Return the plan that `REQUEST_FILE` asks for, or else the plan for a plain shutdown."""
    try:
        if time.time() - REQUEST_FILE.stat().st_mtime < REQUEST_MAX_AGE_SECONDS:
            if (seconds := int(REQUEST_FILE.read_text())) > 0:
                return ShutdownPlan(min(seconds, HOST_SHUTDOWN_SECONDS_MAX), is_ordered=True)
            _log.warning("ignoring a time budget that is not positive", path=str(REQUEST_FILE))
    except FileNotFoundError:
        pass
    except (OSError, ValueError) as error:
        _log.warning("ignoring an unreadable time budget", path=str(REQUEST_FILE), error=str(error))
    return ShutdownPlan(default_seconds)


class HostShutdown:
    """One shutdown of the host."""

    def __init__(self, runtime: NodeRuntime, plan: ShutdownPlan) -> None:
        self._runtime, self._node, self._plan = runtime, runtime.node, plan
        self._name = runtime.node_ctx.node
        self._exchange = runtime.node_ctx.power_progress
        self._began_at = asyncio.get_running_loop().time()
        self._all_orders = shutdown.running_orders(self._node.state.vms.values())
        self._remaining_orders = self._all_orders
        self._guests: GuestShutdown | None = None

    async def run(self) -> None:
        """Return when the guests are off, and no other node needs this daemon."""
        plan, runtime = self._plan, self._runtime
        _log.info("the host is shutting down", seconds=plan.seconds, ordered=plan.is_ordered)
        limit = max(plan.seconds, self._node.settings.ha.lease_seconds) + EXIT_SECONDS
        notify(f"EXTEND_TIMEOUT_USEC={int(limit * 1e6)}", "STATUS=shutting the guests down")
        runtime.operation_loop.begin_shutdown()
        if runtime.lease_loop is not None:
            runtime.lease_loop.announce_shutdown()
        work = [self._follow_peers()]
        if not is_too_old_to_serve(self._node.state):
            work.insert(0, runtime.shutdown_report_loop.report(is_shutting_down=True))
        # A daemon that is still starting leaves the guests to libvirt-guests.
        if (loops := runtime.vm_loops) is not None:
            self._guests = GuestShutdown(loops.ports, self._began_at + plan.seconds, self._is_due)
            # The loops would report the guests as shut down, which would keep the VMs off after the
            # boot. The loops stop observing at once, but their current steps can take long.
            work += [loops.stop_reconciling(), self._guests.run()]
        await asyncio.gather(*work)

    def _elapsed(self) -> float:
        return asyncio.get_running_loop().time() - self._began_at

    def _order_of(self, uuid: str) -> int:
        vm = self._node.state.vms.get(uuid)
        return 0 if vm is None else vm.spec.autostart_order

    def _is_due(self, uuid: str) -> bool:
        lease_loop = self._runtime.lease_loop
        if lease_loop is not None and uuid in lease_loop.guests_at_risk():
            return True  # A shutdown out of order is better than being fenced.
        return self._order_of(uuid) >= shutdown.lowest_due_order(
            self._plan, self._all_orders, self._remaining_orders, self._elapsed()
        )

    async def _follow_peers(self) -> None:
        """Exchange the progress with the other nodes, until this daemon may exit."""
        answers: dict[str, tuple[float, PowerProgress]] = {}
        while True:
            own_orders = set(map(self._order_of, self._guests.remaining if self._guests else ()))
            self._exchange.set_stopping(own_orders)
            others = {*self._node.state.nodes, *self._node.state.members} - {self._name}
            for name, progress in (await self._exchange.ask(others)).items():
                answers[name] = (self._elapsed(), progress)
            state, elapsed = self._node.state, self._elapsed()
            peers = {
                name: progress
                for name, (answered_at, progress) in answers.items()
                if elapsed - answered_at < ANSWER_MAX_AGE_SECONDS
            }
            self._remaining_orders = own_orders | shutdown.remote_orders(state, peers, elapsed)
            if not own_orders and elapsed >= shutdown.stay_seconds(
                state, self._name, peers, self._plan, self._node.settings.ha.lease_seconds
            ):
                return
            await asyncio.sleep(power_progress.POLL_SECONDS)
