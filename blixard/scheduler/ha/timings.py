"""The delays and limits with which the leader expires node leases and fails VMs over."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.base import Value

DEFAULT_LEASE_MS = 30_000


class HaTimings(Value, frozen=True):
    """The defaults suit a lease of `DEFAULT_LEASE_MS`.

    Only `margin_ms` matters for safety. The other waits avoid needless failovers.

    :param margin_ms: how long the leader waits beyond a node's lease and watchdog timeout. It
        allows for clock drift and for the time that the watchdog takes to reset the host.
    :param ask_bmc_ms: how long after a node's last renewal the leader asks the node's BMC whether
        the host is off.
    :param new_leader_ms: the time for which a new leader expires no lease, so that the nodes can
        find the leader and renew.
    :param outage_ms: if the cluster has no leader for longer than this, that counts as an outage.
    :param outage_grace_ms: the additional time before a lease expires after an outage, because
        links return at different times.
    :param cold_start_grace_ms: the same time after a cold start, when the hosts boot too.
    :param shutdown_grace_ms: the additional time before the lease of a host expires, if the host
        has shut down cleanly.
    :param cold_start_wait_ms: how long after a cold start a failover that would lose data waits for
        the missing host.
    :param start_timeout_ms: how long a VM that does not start delays the failover of the VMs that
        come later in the start order.
    :param failovers_max: the maximum number of a VM's automatic failovers within
        `failover_window_ms`.
    :param fault_grace_ms: how long a VM must be down on a reachable node, while another node could
        run it, before the VM fails over. After an outage of a storage server, the hosts regain
        their mounts at different times.
    :param next_node_ms: the same wait for a guest that has not started since its failover.
    :param network_grace_ms: how long a guest must lack a network that works on another node before
        the VM migrates. When a switch fails or returns, the nodes notice that at different times.
    :param network_deadline_ms: when such a VM fails over instead. This is one lease, so the guest
        is ended no earlier, and restarts no later, than on a host that has lost all its links.
    :param handover_timeout_ms: when the leader cancels a handover that cannot complete.
    :param evacuation_retry_ms: the pause between two attempts to move a VM off an unstable host.
    :param trust_after_ms: how long after a host's last failure all its failures are forgotten.
    """

    margin_ms: int = 5_000
    ask_bmc_ms: int = 20_000
    new_leader_ms: int = 10_000
    outage_ms: int = 20_000
    outage_grace_ms: int = 55_000
    cold_start_grace_ms: int = 120_000
    shutdown_grace_ms: int = 600_000
    cold_start_wait_ms: int = 600_000
    start_timeout_ms: int = 60_000
    failovers_max: int = 2
    failover_window_ms: int = 3_600_000
    fault_grace_ms: int = 60_000
    next_node_ms: int = 5_000
    network_grace_ms: int = 10_000
    network_deadline_ms: int = 30_000
    handover_timeout_ms: int = 60_000
    evacuation_retry_ms: int = 15_000
    trust_after_ms: int = 6 * 3_600_000


_SCALED = (
    "margin_ms",
    "ask_bmc_ms",
    "new_leader_ms",
    "outage_ms",
    "outage_grace_ms",
    "cold_start_grace_ms",
    "shutdown_grace_ms",
    "fault_grace_ms",
    "next_node_ms",
)


def timings_for_lease(lease_ms: int, **settings: int) -> HaTimings:
    """Return the default timings, with the waits scaled to a lease of another length.

    :param settings: the timings that are configured separately.
    """
    default = HaTimings()
    waits = {name: getattr(default, name) * lease_ms // DEFAULT_LEASE_MS for name in _SCALED}
    # The grace period follows from the interval of the nodes' checks, and a migration needs time.
    waits["network_deadline_ms"] = max(lease_ms, 3 * default.network_grace_ms // 2)
    return replace(default, **waits, **settings)
