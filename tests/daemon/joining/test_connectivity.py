"""Joining requires that the cluster and the new host can reach each other."""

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

UNREACHABLE = "127.0.0.1:1"


@pytest.fixture
async def first() -> AsyncIterator[SeedNode]:
    with scratch_directory() as root:
        async with seed_node(root, bind_address=free_address()) as created:
            yield created


def joiner(root: Path, **cluster: object) -> Joiner:
    (root / "data").mkdir(parents=True, exist_ok=True)
    return Joiner(node_settings(root, "second", **cluster), old_cluster_id="")


async def test_unreachable_host_is_refused_before_it_becomes_a_member(
    first: SeedNode, tmp_path: Path
) -> None:
    token, bound = await first.token(), free_address()
    for given, reason in (
        (UNREACHABLE, "127.0.0.1:1: "),
        (first.runtime.peers.address, "a different host"),
    ):
        host = joiner(tmp_path, bind_address=bound, advertise_address=given)
        with pytest.raises(BlixardError, match=reason) as caught:
            await host.stage([first.address()], token)
        assert caught.value.code is Code.FAILED_PRECONDITION
        assert "Set cluster.advertise_address on second" in caught.value.message
    assert list(first.state.members) == ["founder"]
    assert first.state.enrolments[enrolment.parse(token).id].uses_left == 1

    assert (await joiner(tmp_path, bind_address=bound).stage([first.address()], token)).number
    assert first.state.members["second"].address == bound


async def test_running_daemon_answers_the_reachability_probe_itself(first: SeedNode) -> None:
    with scratch_directory() as root:
        settings = node_settings(root, "second", bind_address=free_address())
        daemon = Daemon(settings)
        await daemon.start()
        try:
            created = await daemon.cluster_switch.join([first.address()], await first.token())
            assert first.state.members["second"].id == created.number
        finally:
            await daemon.stop()


async def test_host_that_reaches_no_member_does_not_join(tmp_path: Path) -> None:
    """The host can retry with the same token once the members' addresses are correct."""
    with scratch_directory() as root:
        async with seed_node(root, advertise_address=UNREACHABLE) as first:
            token = await first.token()
            with pytest.raises(BlixardError, match="cannot reach any of its nodes: founder: "):
                await joiner(tmp_path, bind_address=free_address()).stage([first.address()], token)
            assert not (tmp_path / "data" / "joining" / "member").exists()


async def test_reachability_probe_checks_the_identity_of_the_host() -> None:
    bound = free_address()
    async with ensure_peer_listener(bound) as fingerprint:
        assert not await host_reachability_error(bound, fingerprint)
        async with ensure_peer_listener(bound) as again:
            assert again == fingerprint, "the existing listener is reused"
        assert "a different host" in await host_reachability_error(bound, "0" * 64)
    assert await host_reachability_error(bound, fingerprint)


PRINT_ADDRESS = """
from blixard.config.settings import Cluster
from blixard.daemon.host.member_address import member_address
print(member_address(Cluster()))
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces need root")
@pytest.mark.skipif(shutil.which("ip") is None, reason="needs ip")
def test_host_without_a_default_route_advertises_an_ip_address() -> None:
    """On other hosts, the host name may not resolve, or may resolve to a local address."""
    script = """
    mount -t sysfs lab /sys
    ip link add inner type bridge && ip address add 10.0.3.1/24 dev inner && ip link set inner up
    ip link add lan type veth peer name far && ip address add 10.9.8.7/24 dev lan
    ip link set lan up && ip link set far up
    exec "$0" -c "$1"
    """
    output = subprocess.run(
        ["unshare", "--net", "--mount", "sh", "-ec", script, sys.executable, PRINT_ADDRESS],
        cwd=ROOT, capture_output=True, text=True, check=True,
    )  # fmt: skip
    assert output.stdout == "10.9.8.7:7002\n"
