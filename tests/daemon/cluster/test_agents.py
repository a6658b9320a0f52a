"""Real daemons in the agent role keep their VMs and the cluster state when voters fail."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.cluster import Member, Role
from blixard.model.replicated.members import MemberRole
from blixard.model.vm import Power, VmSpec, VmState, WaitCondition
from tests.daemon.test_lifecycle import get
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import scratch_directory
from tests.support.waiting import is_unavailable, until

pytestmark = pytest.mark.slow


async def has_token(client: AsyncClient, name: str) -> bool:
    return name in {token.name for token in await client.tokens()}


async def test_agent_runs_vms_and_survives_the_loss_of_each_voter(tmp_path: Path) -> None:
    disk = tmp_path / "disk.raw"
    disk.write_bytes(bytes(2**20))
    with scratch_directory() as root:
        async with Cluster(root, agents=1) as cluster, AsyncClient(cluster.endpoint("a1")) as agent:
            await agent.upload_image(disk, "disk", "1")
            spec = VmSpec(name="web1", image="disk:1")
            await agent.create_vm(spec, power=Power.RUNNING, on_node="a1")
            async with AsyncClient(cluster.endpoint("n2")) as other:
                # A request to another node is carried out on the agent.
                await other.wait_vm("web1", [WaitCondition.RUNNING])
                assert (await other.vm("web1")).node == "a1"
                await other.restart_vm("web1")

            # Kill each voter in turn, which includes the voter that the agent follows.
            for name in ("n1", "n2", "n3"):
                await cluster.kill(name)
                await agent.create_token(f"without-{name}", Role.VIEWER)
                assert await has_token(agent, f"without-{name}")
                await cluster.recover()

            await agent.wait_vm("web1", [WaitCondition.RUNNING])
            before = (await agent.vm("web1")).status
            daemon = cluster.daemons["a1"]
            await asyncio.to_thread(daemon.stop)
            for name in ("n1", "n2", "n3"):
                cluster.freeze(name)
            await asyncio.to_thread(daemon.start)

            async def reports_not_ready() -> bool:
                status, body = await asyncio.to_thread(get, daemon, "/ready")
                return status == 503 and "is not receiving updates from the cluster" in str(body)

            await until(reports_not_ready, ignore=is_unavailable)
            await cluster.recover()
            after = (await agent.vm("web1")).status
            assert (after.state, after.since_ms) == (VmState.RUNNING, before.since_ms)


@pytest.mark.long
async def test_nodes_change_between_the_voter_and_agent_roles() -> None:
    with scratch_directory() as root:
        async with Cluster(root, agents=1) as cluster, AsyncClient(cluster.endpoint("n1")) as first:

            async def wait_for_member(name: str, condition: Callable[[Member], bool]) -> None:
                async def is_satisfied() -> bool:
                    members = {member.name: member for member in (await first.members()).members}
                    return condition(members[name])

                await until(is_satisfied, ignore=is_unavailable)

            await first.set_member_role("a1", MemberRole.VOTER)
            await wait_for_member("a1", lambda member: member.votes)
            await first.set_member_role("n3", MemberRole.AGENT)
            await asyncio.to_thread(cluster.daemons["n3"].wait_event, "follows_member")
            await wait_for_member("n3", lambda member: not member.votes)

            await cluster.kill("n2")  # the quorum now needs a1's vote
            # The role change has restarted n3, and its start can outlast the client's retries.
            await until(
                partial(asyncio.to_thread, get, cluster.daemons["n3"], "/ready"),
                "n3 is ready",
                holds=lambda reply: reply[0] == 200,
            )
            async with AsyncClient(cluster.endpoint("n3")) as third:
                await third.create_token("kept", Role.VIEWER)
                assert await has_token(third, "kept")
