"""A host is let in when the members reach it, and stays out when it reaches none of them."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.daemon.joining.connectivity import ensure_peer_listener, host_reachability_error
from blixard.daemon.joining.joiner import Joiner
from blixard.daemon.wiring import Daemon
from blixard.model.errors import BlixardError, Code
from blixard.security import enrolment
from tests.support.clusters.seed_node import SeedNode, free_address, node_settings, seed_node
from tests.support.programs.daemon import ROOT, scratch_directory

NOBODY = "127.0.0.1:1"


@pytest.fixture
async def first() -> AsyncIterator[SeedNode]:
    with scratch_directory() as root:
        async with seed_node(root, bind_address=free_address()) as made:
            yield made


def joiner(root: Path, **cluster: object) -> Joiner:
    (root / "data").mkdir(parents=True, exist_ok=True)
    return Joiner(node_settings(root, "second", **cluster), old_cluster_id="")


async def test_who_cannot_be_reached_is_refused_before_it_is_a_member(
    first: SeedNode, tmp_path: Path
) -> None:
    token, bound = await first.token(), free_address()
    for given, why in ((NOBODY, "127.0.0.1:1: "), (first.runtime.peers.address, "another host")):
        host = joiner(tmp_path, bind_address=bound, advertise_address=given)
        with pytest.raises(BlixardError, match=why) as caught:
            await host.stage([first.address()], token)
        assert caught.value.code is Code.FAILED_PRECONDITION
        assert "Set cluster.advertise_address on second" in caught.value.message
    assert list(first.state.members) == ["founder"]
    assert first.state.enrolments[enrolment.parse(token).id].uses_left == 1

    assert (await joiner(tmp_path, bind_address=bound).stage([first.address()], token)).number
    assert first.state.members["second"].address == bound


async def test_a_daemon_that_runs_answers_by_itself(first: SeedNode) -> None:
    with scratch_directory() as root:
        settings = node_settings(root, "second", bind_address=free_address())
        daemon = Daemon(settings)
        await daemon.start()
        try:
            made = await daemon.cluster_switch.join([first.address()], await first.token())
            assert first.state.members["second"].id == made.number
        finally:
            await daemon.stop()


async def test_who_reaches_no_member_stays_what_it_is(tmp_path: Path) -> None:
    """It can go on with the same token when the members are where they say."""
    with scratch_directory() as root:
        async with seed_node(root, advertise_address=NOBODY) as first:
            token = await first.token()
            with pytest.raises(BlixardError, match="it reaches none of the members: founder: "):
                await joiner(tmp_path, bind_address=free_address()).stage([first.address()], token)
            assert not (tmp_path / "data" / "joining" / "member").exists()


async def test_only_the_host_itself_counts() -> None:
    bound = free_address()
    async with ensure_peer_listener(bound) as shows:
        assert not await host_reachability_error(bound, shows)
        async with ensure_peer_listener(bound) as again:
            assert again == shows, "whoever listens there already"
        assert "another host" in await host_reachability_error(bound, "0" * 64)
    assert await host_reachability_error(bound, shows)


SAY = """
from blixard.config.settings import Cluster
from blixard.daemon.host.member_address import member_address
print(member_address(Cluster()))
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="only root makes networks")
@pytest.mark.skipif(shutil.which("ip") is None, reason="needs ip")
def test_a_host_without_a_default_route_is_known_by_an_address() -> None:
    """Its name may mean nothing to others, or their own host."""
    script = """
    mount -t sysfs lab /sys
    ip link add inner type bridge && ip address add 10.0.3.1/24 dev inner && ip link set inner up
    ip link add lan type veth peer name far && ip address add 10.9.8.7/24 dev lan
    ip link set lan up && ip link set far up
    exec "$0" -c "$1"
    """
    said = subprocess.run(
        ["unshare", "--net", "--mount", "sh", "-ec", script, sys.executable, SAY],
        cwd=ROOT, capture_output=True, text=True, check=True,
    )  # fmt: skip
    assert said.stdout == "10.9.8.7:7002\n"
