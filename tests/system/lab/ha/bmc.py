"""The case of misbehaving BMCs, and the emulated BMCs that the benchmark also uses."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from blixard.model.replicated.bmc import BmcState
from tests.support.clusters.redfish import PASSWORD, Fault, HostPower, RedfishEmulator
from tests.system.lab.ha.cluster import (
    EXPIRY_SECONDS,
    HaCluster,
    restart_daemon,
    set_unit_options,
    wait_for,
)
from tests.system.lab.ha.options import Options
from tests.system.lab.moves.cluster import NAMES
from tests.system.lab.moves.host import Host

VICTIM = NAMES[1]


@contextmanager
def emulated_bmc(cluster: HaCluster, node: str) -> Iterator[RedfishEmulator]:
    """Give a node a verified Redfish BMC, which is on the lab's network and controls its power."""
    cluster.lab("install", "fence-agents-redfish")
    host = Host(cluster.lab, node)  # the emulator's threads need an object of their own
    power = HostPower(lambda: bool(host.init), partial(cluster.lab, "kill", node))
    with RedfishEmulator(f"{host.address.rpartition('.')[0]}.1", {node: power}) as bmc:
        _register(cluster, bmc, node)
        try:
            yield bmc
        finally:
            wait_for(lambda: cluster.client.delete_node_bmc(node) or True, "the BMC is removed")


def bmc_misbehaves(cluster: HaCluster, options: Options) -> str:
    """The BMC belongs to another host, is silent, or answers a command with status 409."""
    with emulated_bmc(cluster, VICTIM) as bmc:
        for fault, failure in ((Fault.OTHER_HOST, "cut"), (Fault.SILENT, "kill")):
            guests = cluster.start_guests([VICTIM])
            bmc.fault = fault
            cluster.lab(failure, VICTIM)
            cluster.wait_failover(guests)
            assert cluster.audit("expire_lease")[-1].fields == ("fenced_by=lease",)
            bmc.fault = Fault.NONE
            cluster.repair()
            cluster.wait_old_disks(guests)
            cluster.client.uncordon_node(VICTIM)  # The host must not become unstable.
        assert not bmc.power_commands
        # The power is cut only for a host that has no watchdog.
        _register(cluster, bmc, VICTIM, power_off=True)
        with _without_watchdog(cluster):
            guests = cluster.start_guests([VICTIM])
            bmc.fault = Fault.CONFLICT
            cluster.lab("cut", VICTIM)
            time.sleep(EXPIRY_SECONDS)
            wait_for(lambda: bmc.power_commands, "the leader tries to cut the power")
            assert cluster.client.vm(guests[0].name).node == VICTIM, "a refusal counted as 'off'"
            bmc.fault = Fault.CONFLICT_BUT_OFF
            cluster.wait_failover(guests)
            assert cluster.audit("expire_lease")[-1].fields == ("fenced_by=bmc",)
    return "wrong or silent: failover by the lease; 409: failover only after 'off' was read back"


def _register(
    cluster: HaCluster, bmc: RedfishEmulator, node: str, *, power_off: bool = False
) -> None:
    cluster.client.set_node_bmc(node, bmc.settings(node, power_off=power_off), password=PASSWORD)
    checked = cluster.client.check_node_bmc(node)
    assert checked.state is BmcState.VERIFIED, checked.message


@contextmanager
def _without_watchdog(cluster: HaCluster) -> Iterator[None]:
    host = cluster.hosts[VICTIM]
    set_unit_options(host, "blixardd", "watchdog", "Environment=BLIXARD_HA_WATCHDOG=")
    try:
        restart_daemon(host)
        cluster.wait_members()
        yield
    finally:
        cluster.repair()
        set_unit_options(host, "blixardd", "watchdog")
        restart_daemon(host)
