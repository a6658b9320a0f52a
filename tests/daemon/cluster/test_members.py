"""Leadership transfer, role changes, removal and disaster recovery with real daemons."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError
from blixard.model.replicated.members import MemberRole
from tests.conftest import Daemons
from tests.daemon.cluster.test_cluster import blixard, voters
from tests.support.programs.daemon import ROOT, DaemonProcess
from tests.support.waiting import is_unavailable, until


async def cluster_of_three(daemons: Daemons) -> dict[str, DaemonProcess]:
    """Start three voters and return them by name."""
    hosts = await asyncio.to_thread(voters, daemons, 3)
    return {created.name: created for created in hosts}


async def leader(daemon: DaemonProcess) -> str:
    """Wait until the node knows a leader, and return the leader's name."""
    found = ""
    async with AsyncClient(daemon.endpoint) as client:

        async def has_leader() -> bool:
            nonlocal found
            found = (await client.members()).leader
            return bool(found)

        await until(has_leader, ignore=is_unavailable)
    return found


def run_recovery(daemon: DaemonProcess, *arguments: str) -> str:
    result = subprocess.run(
        [*daemon.command(), *arguments],
        capture_output=True,
        text=True,
        check=False,
        cwd=ROOT,
    )
    assert result.returncode == 0, result.stderr
    return result.stderr


@pytest.mark.slow
async def test_leadership_transfer_role_changes_and_removal_of_the_leader(daemons: Daemons) -> None:
    hosts = await cluster_of_three(daemons)
    first = await leader(hosts["n1"])
    successor, other = (name for name in hosts if name != first)
    async with AsyncClient(hosts[first].endpoint) as client:
        assert (await client.transfer_leadership(successor)).leads
    assert await leader(hosts[other]) == successor

    async with AsyncClient(hosts[successor].endpoint) as client:
        assert (await client.set_member_role(other, MemberRole.LEARNER)).role is MemberRole.LEARNER

        async def is_demoted() -> bool:
            return [
                member.name for member in (await client.members()).members if not member.votes
            ] == [other]

        await until(is_demoted, ignore=is_unavailable)
        await client.set_member_role(other, MemberRole.VOTER)

        async def is_promoted() -> bool:
            return all(member.votes for member in (await client.members()).members)

        await until(is_promoted, ignore=is_unavailable)

    # The leader transfers leadership, and its successor removes it.
    async with AsyncClient(hosts[successor].endpoint) as client:
        with pytest.raises(BlixardError, match="cannot remove itself"):
            await client.remove_member(successor)
    async with AsyncClient(hosts[other].endpoint) as client:
        await client.remove_member(successor)
        assert {member.name for member in (await client.members()).members} == {first, other}
        await client.create_token("after", Role.VIEWER)


@pytest.mark.long
@pytest.mark.slow
async def test_last_node_recovers_the_cluster_and_a_rejoining_node_keeps_its_images(
    daemons: Daemons, tmp_path: Path
) -> None:
    hosts = await cluster_of_three(daemons)
    image = tmp_path / "disk.raw"
    image.write_bytes(b"boot" * 1024)
    async with AsyncClient(hosts["n2"].endpoint) as client:
        await client.create_token("kept", Role.VIEWER)
        created = await client.upload_image(image, "tiny", "1")
    assert created.image is not None
    (stored,) = hosts["n2"].data_dir.rglob(f"sha256/*/{created.image.sha256}*")
    async with AsyncClient(hosts["n1"].endpoint) as client:
        await client.tokens()  # a read makes n1 catch up
    for daemon in hosts.values():
        await asyncio.to_thread(daemon.kill)

    last = hosts["n1"]
    output = await asyncio.to_thread(run_recovery, last, "--recover", "--yes")
    assert "These nodes will no longer be members: n2, n3." in output
    await asyncio.to_thread(last.start)
    async with AsyncClient(last.endpoint) as client:
        assert [token.name for token in await client.tokens()] == ["kept"]
        assert [member.name for member in (await client.members()).members] == ["n1"]

    # These steps follow docs/operations/disaster-recovery.md.
    returning = hosts["n2"]
    for part in ("raft", "pki"):
        (returning.data_dir / part).rename(tmp_path / part)
    token = await asyncio.to_thread(blixard, last, "cluster", "token", "create")
    token_file = tmp_path / "token"
    token_file.write_text(token["token"])
    returning.settings |= {
        "cluster.join": last.ready["https"],
        "cluster.join_token_file": str(token_file),
    }
    await asyncio.to_thread(returning.start)
    async with AsyncClient(returning.endpoint) as client:
        assert (await client.image("tiny")).holders == ("n2",)
        assert {member.name for member in (await client.members()).members} == {"n1", "n2"}
    assert stored.exists(), "the node must not start a cluster of its own and delete the image"
