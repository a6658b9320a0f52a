"""Hosts with two networks keep their guests when a switch fails. All timeouts are the defaults."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Mapping
from typing import Any

import pytest

from blixard.model.ha import HaMode, HaState
from blixard.model.pool import PoolSpec
from blixard.model.standby import Protect
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.clusters.switched import FIRST, SECOND, SwitchedCluster, switched_cluster
from tests.support.network.nat import missing_prerequisite
from tests.support.waiting import is_unavailable, until

pytestmark = [
    pytest.mark.programs,
    pytest.mark.long,
    pytest.mark.timeout(1200),
    pytest.mark.skipif(bool(missing_prerequisite()), reason=missing_prerequisite()),
]

OUTAGE_SECONDS = 300
LEASE_SECONDS = 30
TRANSPORTS: Mapping[str, Mapping[str, str]] = {
    "grpc": {},
    "quic": {"transport.mode": "iroh", "transport.strategy.raft_transport": "always_iroh"},
}


async def create_guests(cluster: SwitchedCluster) -> dict[str, str]:
    """Give each host an HA VM on a shared pool and one with a replica. Return each VM's node."""
    client, disk, pool = cluster.clients["n1"], cluster.root / "disk.img", cluster.root / "nas"
    disk.write_bytes(b"x" * (1 << 20))
    pool.mkdir()
    await client.upload_image(disk, "tiny", "1")
    await client.set_pool(PoolSpec(name="nas", path=str(pool), shared=True, plain_directory=True))
    await until(lambda: client.pool("nas"), holds=lambda nas: not any(n.problem for n in nas.nodes))
    nodes = {}
    for node in cluster.names:
        shared = VmSpec(
            name=f"shared-{node}", image="tiny:1", memory_mib=64, ha=HaMode.RESTART, pool="nas"
        )
        replicated = VmSpec(
            name=f"replicated-{node}",
            image="tiny:1",
            memory_mib=64,
            disk_mib=64,
            ha=HaMode.RESTART,
            protect=Protect(copies=2, every_seconds=30),
            max_loss_seconds=120,
        )
        for spec in (shared, replicated):
            await client.create_vm(spec, power=Power.RUNNING, on_node=node)
            nodes[spec.name] = node
    await until_protected(cluster, nodes)
    return nodes


async def until_protected(cluster: SwitchedCluster, nodes: Mapping[str, str]) -> None:
    await until(
        cluster.clients["n1"].ha_status,
        "all VMs are protected on their original nodes",
        holds=lambda status: (
            {vm.name: vm.node for vm in status.vms if vm.state is HaState.PROTECTED} == nodes
        ),
        ignore=is_unavailable,
        poll_seconds=1.0,
    )


async def until_problem_mentions(cluster: SwitchedCluster, text: str) -> None:
    await until(
        cluster.clients["n1"].problems,
        f"a problem mentions {text}",
        holds=lambda reply: any(text in problem.summary for problem in reply.problems),
        poll_seconds=1.0,
    )


def assert_no_guest_was_fenced(cluster: SwitchedCluster) -> None:
    for daemon in cluster.daemons.values():
        assert "no valid lease" not in daemon.log, daemon.log


async def standby_addresses_in_use(cluster: SwitchedCluster, name: str) -> dict[str, str]:
    return (await cluster.clients[name].transport_status()).standby_addresses_in_use


async def call_all_nodes(cluster: SwitchedCluster) -> None:
    for client in cluster.clients.values():
        for name in cluster.names:
            assert (await client.transport_status(name)).name == name


async def until_preferred_addresses_are_used(cluster: SwitchedCluster) -> None:
    async def uses_preferred_addresses() -> bool:
        await call_all_nodes(cluster)
        return not any([await standby_addresses_in_use(cluster, name) for name in cluster.names])

    await until(uses_preferred_addresses, poll_seconds=2.0)


@pytest.mark.parametrize(
    ("switch", "transport"),
    [(FIRST, "grpc"), (FIRST, "quic"), (SECOND, "grpc")],
    ids=["first-grpc", "first-quic", "second-grpc"],
)
async def test_switch_that_is_off_for_five_minutes_fences_no_guest(
    switch: int, transport: str
) -> None:
    async with switched_cluster(agents=1, settings=TRANSPORTS[transport]) as cluster:
        nodes = await create_guests(cluster)

        cluster.turn_off(switch)
        await asyncio.sleep(OUTAGE_SECONDS)

        assert_no_guest_was_fenced(cluster)
        # A replica that had not been updated during the outage would now exceed its VM's max_loss.
        await until_protected(cluster, nodes)
        await call_all_nodes(cluster)
        expected = {name: cluster.address(name, SECOND) for name in cluster.names[1:]}
        in_use = await standby_addresses_in_use(cluster, "n1")
        assert in_use == (expected if switch == FIRST else {})
        subnet = cluster.ip("n1", switch).rpartition(".")[0]
        await until_problem_mentions(cluster, f"is down at {subnet}.")

        cluster.repair()
        await until_preferred_addresses_are_used(cluster)
        await until_protected(cluster, nodes)
        assert_no_guest_was_fenced(cluster)


@pytest.mark.parametrize("transport", TRANSPORTS)
async def test_switch_that_drops_jumbo_frames_fences_no_guest(transport: str) -> None:
    # Without a standby address, the traffic has to pass the faulty switch.
    settings = {**TRANSPORTS[transport], "cluster.standby_addresses": None}
    async with switched_cluster(mtu=9000, settings=settings) as cluster:
        nodes = await create_guests(cluster)

        cluster.drop_large_packets(FIRST)
        for name, client in cluster.clients.items():
            user_data = f"#cloud-config\n# {secrets.token_hex(8192)}\n"
            spec = VmSpec(name=f"new-{name}", image="tiny:1", memory_mib=64, user_data=user_data)
            await client.create_vm(spec, power=Power.RUNNING)
            await client.wait_vm(spec.name, [WaitCondition.RUNNING])
        await asyncio.sleep(2 * LEASE_SECONDS)

        assert_no_guest_was_fenced(cluster)
        status = await cluster.clients["n1"].ha_status()
        assert {vm.name: vm.node for vm in status.vms} == nodes
        await until_problem_mentions(cluster, "large packets")


async def test_only_the_switch_that_drops_large_tcp_segments_is_reported() -> None:
    async with switched_cluster(mtu=9000) as cluster:
        cluster.drop_large_pings(FIRST)
        cluster.drop_large_packets(SECOND)

        async def large_packet_problems() -> str:
            problems = (await cluster.clients["n1"].problems()).problems
            return " ".join(p.summary for p in problems if p.kind == "link_drops_large_packets")

        summaries = await until(
            large_packet_problems,
            holds=lambda text: all(cluster.ip(name, SECOND) in text for name in cluster.names),
            poll_seconds=1.0,
        )
        assert not any(cluster.ip(name, FIRST) in summaries for name in cluster.names)


@pytest.mark.parametrize("percent", [15, 30, 50])
async def test_lossy_switch_causes_at_most_one_election_in_five_minutes(percent: int) -> None:
    async with switched_cluster() as cluster:
        nodes = await create_guests(cluster)
        events_before = {name: len(daemon.events) for name, daemon in cluster.daemons.items()}

        def events(text: str) -> list[Any]:
            return [
                event
                for name, daemon in cluster.daemons.items()
                for event in daemon.events[events_before[name] :]
                if event["event"].startswith(text)
            ]

        def terms_with_a_leader() -> set[int]:
            return {
                event["term"]
                for daemon in cluster.daemons.values()
                for event in daemon.events
                if event["event"] == "leader_changed" and event["leader"]
            }

        # A follower that misses heartbeats logs its leader again, in the term that it already had.
        terms_before = terms_with_a_leader()
        cluster.lose_packets(FIRST, percent)
        await asyncio.sleep(OUTAGE_SECONDS)

        elections = terms_with_a_leader() - terms_before
        switches = events("switched to another address")
        print(f"{percent}% loss: {len(elections)} elections, {len(switches)} address changes")
        assert len(elections) <= 1
        assert not events("returned to a preferred address")
        assert_no_guest_was_fenced(cluster)
        await until_protected(cluster, nodes)
        problems = (await cluster.clients["n1"].problems()).problems
        assert {p.kind for p in problems if p.kind.startswith("link")} == {"link_loses_packets"}

        cluster.repair()
        await until_preferred_addresses_are_used(cluster)


async def test_nodes_restart_without_quorum_while_the_first_switch_is_off() -> None:
    async with switched_cluster(agents=1, settings={"cluster.standby_addresses": None}) as cluster:
        for name, daemon in cluster.daemons.items():
            await asyncio.to_thread(daemon.stop)
            daemon.settings["cluster.standby_addresses"] = cluster.address(name, SECOND)
            await asyncio.to_thread(daemon.start)
        expected = {name: (cluster.address(name, SECOND),) for name in cluster.names}
        for client in cluster.clients.values():
            await until(
                client.members,
                holds=lambda reply: (
                    {m.name: m.standby_addresses for m in reply.members} == expected
                ),
                ignore=is_unavailable,
            )
        await asyncio.sleep(1.0)  # A node stores its commit index at the next tick of Raft.

        for daemon in cluster.daemons.values():
            daemon.kill()
        cluster.turn_off(FIRST)
        for daemon in cluster.daemons.values():
            daemon.launch()
        for daemon in cluster.daemons.values():
            await asyncio.to_thread(daemon.wait_ready)

        await cluster.members()
        await cluster.clients["a1"].create_enrolment()
        await call_all_nodes(cluster)
