"""Builds a node's lease loop, and connects the loop to blixard-guard, the peers and the metrics.

The loop renews the node's lease: the time for which the node may run its highly available VMs
without hearing from a quorum. blixard-guard is the service that freezes those VMs if the lease
expires.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

from blixard.daemon.host import facts as host
from blixard.daemon.node import Node
from blixard.daemon.peers.ports import PeerPorts
from blixard.guard.files import GuardFiles, boottime
from blixard.guard.messages import WatchdogRequest
from blixard.model import requests as r
from blixard.model.replicated.ha import RenewLease
from blixard.observability.lease_metrics import LeaseMetrics
from blixard.reconcile.ha.guard_link import GuardLink
from blixard.reconcile.ha.lease_loop import LeaseLoop
from blixard.reconcile.ha.renewal import LeasePorts


def make_lease_loop(
    node: Node, peers: PeerPorts, has_only_own_guests: Callable[[], bool]
) -> LeaseLoop:
    """Return the node's lease loop, which has not started yet."""
    settings, run_dir = node.settings, Path(node.settings.node.run_dir)
    device, is_fake = settings.ha.watchdog, settings.vm.backend == "fake"
    if is_fake:
        from blixard.hypervisor.fake import guard, store  # noqa: PLC0415 - not on real hosts

        domains = Path(settings.node.data_dir) / "fake"
        files: GuardFiles = guard.SimulatedGuard(
            run_dir, host.boot_id(), boottime, store.FakeStore(domains).is_active
        )
    else:
        files = GuardFiles(run_dir, host.boot_id())
    ports = LeasePorts(
        node=settings.node.name,
        state=lambda: node.state,
        watch=node.consensus.watch,
        read_index=node.consensus.read_index,
        propose=node.propose,
        renew_through=partial(_renew_through, peers),
        now_ms=node.clocks.now_ms,
        lease_seconds=settings.ha.lease_seconds,
        watchdog=WatchdogRequest(device, settings.ha.watchdog_timeout_seconds),
        watchdog_extra_seconds=settings.ha.watchdog_extra_seconds,
        boot_id=host.boot_id(),
        has_watchdog=lambda: bool(device) and (is_fake or Path(device).exists()),
        has_only_own_guests=has_only_own_guests,
        on_renewal=node.metrics.lease.count_renewal,
        needs_voters=settings.consensus.engine != "etcd",
    )
    loop = LeaseLoop(ports, GuardLink(files, boottime), on_failure=node.on_failure)
    _bind_gauges(node.metrics.lease, loop)
    return loop


async def _renew_through(peers: PeerPorts, member: str, renewal: RenewLease) -> None:
    request = r.RenewLeaseRequest(
        sent_at_ms=renewal.sent_at_ms,
        lease_ms=renewal.lease_ms,
        guard=renewal.guard,
        watchdog_ms=renewal.watchdog_ms,
        turn=renewal.turn or 0,
    )
    await peers.call_peer(member, request)


def _bind_gauges(metrics: LeaseMetrics, loop: LeaseLoop) -> None:
    guard = loop.guard
    metrics.guard_up.set_function(lambda: guard.is_running)
    metrics.watchdog_seconds.set_function(
        lambda: guard.status.timeout_seconds if guard.status is not None and guard.is_running else 0
    )
    metrics.remaining_seconds.set_function(
        lambda: max(guard.instructions.deadline - guard.clock(), 0)
    )
    metrics.guarded.set_function(lambda: len(guard.instructions.guarded))
    metrics.frozen.set_function(lambda: len(loop.frozen))
