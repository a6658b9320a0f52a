"""A flood of requests causes no election, costs no lease, and does not prevent failover.

BLIXARD_SITE_VMS, BLIXARD_SITE_CALLERS, BLIXARD_SITE_SECONDS and BLIXARD_SITE_FORKS set the size.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections import Counter
from http import HTTPStatus
from pathlib import Path

import pytest

from bench.ansible.playbook import play
from blixard.client.aio import AsyncClient
from blixard.model.cluster import Role
from tests.support.clusters.daemons import Cluster
from tests.support.clusters.running_site import CALL_SECONDS, running_site
from tests.support.clusters.site_callers import CALLS, repeating_calls
from tests.support.clusters.site_requests import REFUSED
from tests.support.programs.daemon import ROOT, DaemonProcess
from tests.support.waiting import TIMEOUT_SECONDS, until

VMS = int(os.environ.get("BLIXARD_SITE_VMS", "30"))
CALLERS = int(os.environ.get("BLIXARD_SITE_CALLERS", "10"))
SECONDS = int(os.environ.get("BLIXARD_SITE_SECONDS", "5"))
FORKS = int(os.environ.get("BLIXARD_SITE_FORKS", "3"))
GRPC_LOADS = (
    ("calls", False),
    ("calls", True),
    ("cancelled-calls", False),
    ("cancelled-calls", True),
    ("streams", True),
    ("connections", False),
)
"""The loads of `grpc_flood`, and whether they have a token."""
GRPC_LOAD_SECONDS = 10
"""Together the loads last for two leases."""

pytestmark = [pytest.mark.long, pytest.mark.programs, pytest.mark.timeout(900 + SECONDS + 3 * VMS)]

DISARMED, FROZEN = "disarmed VMs", "no valid lease: armed guests are frozen"
FAILURE_EVENTS = (FROZEN, "call failed")


def count_events(cluster: Cluster, *events: str) -> Counter[tuple[str, str]]:
    return Counter(
        (name, record["event"])
        for name, daemon in cluster.daemons.items()
        for record in daemon.events
        if record["event"] in events
    )


def raft_term(cluster: Cluster) -> int:
    events = (record for daemon in cluster.daemons.values() for record in daemon.events)
    return max(int(record["term"]) for record in events if record["event"] == "leader_changed")


def run_play(directory: Path, daemon: DaemonProcess, token: str) -> None:
    """Read the cluster's status for all hosts of a play at once, with the default timeout."""
    inventory = directory / "hosts.ini"
    inventory.write_text(f"host[1:{FORKS}] ansible_connection=local\n")
    check = {"that": "lookup('blixard.core.blixard', 'cluster').leader != ''"}
    play(
        directory,
        {"ansible.builtin.assert": check},
        ANSIBLE_INVENTORY=str(inventory),
        ANSIBLE_FORKS=str(FORKS),
        BLIXARD_ENDPOINT=daemon.https_endpoint,
        BLIXARD_TOKEN=token,
        BLIXARD_CA_FILE=daemon.ca_file,
    )


async def test_flood_of_requests_harms_neither_leases_nor_failover(tmp_path: Path) -> None:
    async with running_site(VMS, empty_nodes=1) as cluster:
        leader = await cluster.leader()
        follower, victim = (name for name in ("n1", "n2", "n3") if name != leader)
        flooded = [cluster.daemons[leader], cluster.daemons[follower]]
        term, disarmed = raft_term(cluster), count_events(cluster, DISARMED)
        print(f"{VMS} VMs are protected")
        try:
            # On the socket, the play would divide one caller's share with the whole flood.
            async with AsyncClient(cluster.endpoint(leader)) as client:
                token = await client.create_token("play", Role.VIEWER)
            async with (
                AsyncClient(cluster.endpoint("a1"), timeout=CALL_SECONDS) as client,
                repeating_calls(flooded, CALLERS) as replies,
            ):
                await asyncio.gather(
                    asyncio.sleep(SECONDS),
                    asyncio.to_thread(run_play, tmp_path, cluster.daemons[follower], token),
                )
                await until(
                    lambda: {name for name in CALLS if not replies[name, HTTPStatus.OK]} - REFUSED,
                    "every method has been served",
                    TIMEOUT_SECONDS + SECONDS,
                    holds=lambda starved: not starved,
                    poll_seconds=1,
                )
                print("replies by status:", Counter(status for _, status in replies.elements()))
                assert raft_term(cluster) == term
                assert count_events(cluster, DISARMED) == disarmed
                assert sum(vm.armed for vm in (await client.ha_status()).vms) == VMS

                await cluster.kill(victim)
                await until(
                    client.nodes,
                    "all VMs have failed over",
                    holds=lambda reply: (
                        victim not in {node.name for node in reply.nodes if node.vms}
                    ),
                    poll_seconds=2,
                )
            async with AsyncClient(cluster.endpoint(leader), timeout=CALL_SECONDS) as client:
                await until(
                    client.status,
                    "all VMs run again",
                    TIMEOUT_SECONDS + VMS,
                    holds=lambda status: status.vms_running == VMS,
                    poll_seconds=2,
                )
            assert raft_term(cluster) == term
            assert not count_events(cluster, *FAILURE_EVENTS)
            # Two voters cannot survive another failure, so disarming is now correct.
            await until(lambda: count_events(cluster, DISARMED) - disarmed, poll_seconds=1)
        finally:
            for name, daemon in cluster.daemons.items():
                (tmp_path / f"{name}.log").write_text(daemon.log)


async def test_grpc_floods_harm_neither_leases_nor_the_leader() -> None:
    async with running_site(3) as cluster:
        leader = cluster.daemons[await cluster.leader()]
        term, port = raft_term(cluster), leader.ready["grpc"].rpartition(":")[2]
        disarmed = count_events(cluster, DISARMED)
        async with AsyncClient(leader.endpoint) as client:
            token = await client.create_token("flood", Role.VIEWER)
        for load, has_token in GRPC_LOADS:
            flood = await asyncio.create_subprocess_exec(
                *(sys.executable, "-m", "tests.support.network.grpc_flood"),
                *(load, str(GRPC_LOAD_SECONDS), port, token if has_token else ""),
                cwd=ROOT,
                stdout=asyncio.subprocess.PIPE,
            )
            sent, _ = await flood.communicate()
            print(f"{load}, token: {has_token}, sent: {int(sent)}, term: {raft_term(cluster)}")
            assert int(sent) > 0
        assert count_events(cluster, DISARMED) == disarmed
        assert not count_events(cluster, *FAILURE_EVENTS)
        async with AsyncClient(
            leader.grpc_tls_endpoint, token=token, ca_file=leader.ca_file, timeout=CALL_SECONDS
        ) as client:
            assert [vm.armed for vm in (await client.ha_status()).vms] == [True] * 3
        assert raft_term(cluster) == term
