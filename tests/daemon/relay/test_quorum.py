"""What the CLI says about a quorum that depends on a relay on a voter's host."""

from __future__ import annotations

import asyncio
import json

import pytest

from blixard.client.aio import AsyncClient
from tests.support.network.nat import Nat, missing_prerequisite
from tests.support.programs.command import run_command
from tests.support.relay.nat_cluster import NatCluster, nat_cluster
from tests.support.relay.process import relay_process
from tests.support.remedies import advised_commands, find
from tests.support.waiting import until

pytestmark = [
    pytest.mark.programs,
    pytest.mark.long,
    pytest.mark.skipif(bool(missing_prerequisite()), reason=missing_prerequisite()),
]


async def wait_listed(cluster: NatCluster, node: str, kind: str) -> None:
    async def is_listed(client: AsyncClient) -> bool:
        return any(problem.kind == kind for problem in (await client.problems()).problems)

    await cluster.until(node, is_listed)


async def output(cluster: NatCluster, node: str, *arguments: str) -> str:
    endpoint = cluster.daemons[node].endpoint
    return (await asyncio.to_thread(run_command, *arguments, BLIXARD_ENDPOINT=endpoint)).stdout


async def test_status_predicts_the_loss_of_quorum_and_doctor_explains_it() -> None:
    async with nat_cluster() as cluster:
        public = cluster.network.add_host()
        with relay_process(public) as relay:
            await cluster.add("n1", public, relay)
            for name in ("n2", "n3"):
                await cluster.add(name, Nat.SYMMETRIC, relay)
            await cluster.wait_voters("n1", 3)
            for name in cluster.daemons:
                await wait_listed(cluster, name, "quorum_depends_on_relay")
            status = await output(cluster, "n2", "cluster", "status")
            assert "one more failure loses quorum" in status
            assert "fails together with node n1" in status

            relay.stop()
            async with cluster.client("n1") as client:

                async def remedy() -> str:
                    risk = find((await client.problems()).problems, "quorum_at_risk")
                    return risk.remedy if risk else ""

                (command,) = advised_commands(await until(remedy, holds=advised_commands))
                assert "not connected" in await output(cluster, "n1", *command)
                await asyncio.to_thread(relay.start)
                await until(remedy, holds=lambda text: not text)

        await wait_listed(cluster, "n1", "quorum_at_risk")
        status = await output(cluster, "n1", "cluster", "status")
        assert "one more failure loses quorum" in status
        assert "n2 has no path to n3" in status

        cluster.daemons["n1"].kill()
        findings = json.loads(await output(cluster, "n3", "doctor", "--no-probe", "-o", "json"))
        by_check = {finding["check"]: finding for finding in findings}
        assert "no leader" in by_check["daemon"]["message"]
        assert "systemctl start" not in by_check["daemon"]["remedy"]
        assert "reaches 1 of 3 voters" in by_check["quorum"]["message"]
        assert by_check["relay"]["level"] == by_check["paths"]["level"] == "warn"
