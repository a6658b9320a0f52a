"""Members of a cluster of real daemons: who leads, who goes, and who begins anew."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError
from blixard.model.member import MemberRole
from tests.conftest import Daemons
from tests.daemon.cluster.test_cluster import blixard, host, until
from tests.support.programs.daemon import ROOT, DaemonProcess


async def cluster_of_three(daemons: Daemons) -> dict[str, DaemonProcess]:
    """Three voters, by name."""
    hosts = [await asyncio.to_thread(host, daemons, name) for name in ("n1", "n2", "n3")]
    for joining in hosts[1:]:
        token = await asyncio.to_thread(blixard, hosts[0], "cluster", "token", "create")
        await asyncio.to_thread(
            blixard,
            *(joining, "cluster", "join", hosts[0].ready["https"], "--token-file", "-"),
            given=token["token"],
        )
    async with AsyncClient(hosts[0].endpoint) as client:

        async def all_vote() -> bool:
            members = (await client.members()).members
            return [member.votes for member in members] == [True] * 3

        await until(all_vote)
    return {made.name: made for made in hosts}


async def leader(daemon: DaemonProcess) -> str:
    """Who leads, as one node sees it, when somebody does."""
    found = ""
    async with AsyncClient(daemon.endpoint) as client:

        async def known() -> bool:
            nonlocal found
            found = (await client.members()).leader
            return bool(found)

        await until(known)
    return found


def begin_anew(daemon: DaemonProcess, *arguments: str) -> str:
    done = subprocess.run(
        [*daemon.command(), *arguments],
        capture_output=True,
        text=True,
        check=False,
        cwd=ROOT,
    )
    assert done.returncode == 0, done.stderr
    return done.stderr


@pytest.mark.slow
async def test_leadership_votes_and_the_removal_of_whoever_leads(daemons: Daemons) -> None:
    hosts = await cluster_of_three(daemons)
    first = await leader(hosts["n1"])
    heir, other = (name for name in hosts if name != first)
    async with AsyncClient(hosts[first].endpoint) as client:
        assert (await client.transfer_leadership(heir)).leads
    assert await leader(hosts[other]) == heir

    async with AsyncClient(hosts[heir].endpoint) as client:
        assert (await client.set_member_role(other, MemberRole.LEARNER)).role is MemberRole.LEARNER

        async def taken() -> bool:
            return [one.name for one in (await client.members()).members if not one.votes] == [
                other
            ]

        await until(taken)
        await client.set_member_role(other, MemberRole.VOTER)

        async def given() -> bool:
            return all(one.votes for one in (await client.members()).members)

        await until(given)

    # The one that leads hands over, and the next one removes it.
    async with AsyncClient(hosts[heir].endpoint) as client:
        with pytest.raises(BlixardError, match="would not hear of its own removal"):
            await client.remove_member(heir)
    async with AsyncClient(hosts[other].endpoint) as client:
        await client.remove_member(heir)
        assert {one.name for one in (await client.members()).members} == {first, other}
        await client.create_token("after", Role.VIEWER)


@pytest.mark.slow
async def test_the_last_node_begins_anew_and_another_finds_its_images_again(
    daemons: Daemons, tmp_path: Path
) -> None:
    hosts = await cluster_of_three(daemons)
    image = tmp_path / "disk.raw"
    image.write_bytes(b"boot" * 1024)
    async with AsyncClient(hosts["n2"].endpoint) as client:
        await client.create_token("kept", Role.VIEWER)
        made = await client.upload_image(image, "tiny", "1")
    assert made.image is not None
    (stored,) = hosts["n2"].data_dir.rglob(f"sha256/*/{made.image.sha256}*")
    async with AsyncClient(hosts["n1"].endpoint) as client:
        await client.tokens()  # n1 has all of it
    for daemon in hosts.values():
        await asyncio.to_thread(daemon.kill)

    last = hosts["n1"]
    said = await asyncio.to_thread(begin_anew, last, "--recover", "--yes")
    assert "The members n2, n3 are strangers" in said
    await asyncio.to_thread(last.start)
    async with AsyncClient(last.endpoint) as client:
        assert [token.name for token in await client.tokens()] == ["kept"]
        assert [one.name for one in (await client.members()).members] == ["n1"]

    # As docs/operations/disaster-recovery.md has it.
    back = hosts["n2"]
    for part in ("raft", "pki"):
        (back.data_dir / part).rename(tmp_path / part)
    token = await asyncio.to_thread(blixard, last, "cluster", "token", "create")
    token_file = tmp_path / "token"
    token_file.write_text(token["token"])
    back.settings |= {
        "cluster.join": last.ready["https"],
        "cluster.join_token_file": str(token_file),
    }
    await asyncio.to_thread(back.start)
    async with AsyncClient(back.endpoint) as client:
        assert (await client.image("tiny")).holders == ("n2",)
        assert {one.name for one in (await client.members()).members} == {"n1", "n2"}
    assert stored.exists(), "no cluster of its own has swept it away"
