"""Real daemons whose log is in a real etcd."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from tests.conftest import Daemons
from tests.daemon.cluster.test_cluster import blixard, free_address, until
from tests.support.clusters.etcd import Etcd, etcd
from tests.support.programs.daemon import DaemonFailed, DaemonProcess


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Etcd]:
    with etcd(tmp_path) as running:
        yield running


def host(daemons: Daemons, server: Etcd, name: str) -> DaemonProcess:
    """A new host that is not started."""
    return daemons(
        name=name,
        settings={
            "cluster.bind_address": free_address(),
            "consensus.engine": "etcd",
            "consensus.etcd.endpoints": ",".join(server.endpoints),
        },
    )


def join(first: DaemonProcess, joining: DaemonProcess) -> None:
    """Start a host for the first time, as the newest member."""
    token = joining.root / "token"
    token.write_text(blixard(first, "cluster", "token", "create")["token"])
    joining.settings |= {
        "cluster.join": first.ready["https"],
        "cluster.join_token_file": str(token),
    }
    joining.start()


async def test_a_daemon_finds_its_state_in_etcd_after_kill_9(
    daemons: Daemons, server: Etcd
) -> None:
    daemon = host(daemons, server, "n1")
    await asyncio.to_thread(daemon.start)
    async with AsyncClient(daemon.endpoint) as client:
        cluster = (await client.status()).cluster_id
        await client.create_token("kept", Role.VIEWER)
        await asyncio.to_thread(daemon.kill)
        await asyncio.to_thread(server.kill)
        await asyncio.to_thread(server.start)
        await asyncio.to_thread(daemon.start)
        assert [token.name for token in await client.tokens()] == ["kept"]
        assert (await client.status()).cluster_id == cluster
    assert await asyncio.to_thread(daemon.stop) == 0


@pytest.mark.slow
async def test_hosts_join_a_cluster_on_etcd_and_bear_the_loss_of_its_leader(
    daemons: Daemons, server: Etcd
) -> None:
    first, second, stranger = (host(daemons, server, name) for name in ("n1", "n2", "n3"))
    await asyncio.to_thread(first.start)
    await asyncio.to_thread(join, first, second)
    with pytest.raises(DaemonFailed, match="have it join that cluster first"):
        await asyncio.to_thread(stranger.start)

    async with AsyncClient(first.endpoint) as one, AsyncClient(second.endpoint) as two:
        await two.create_token("by two", Role.VIEWER)
        assert [token.name for token in await one.tokens()] == ["by two"]
        members = await two.members()
        assert {member.name: member.votes for member in members.members} == {"n1": True, "n2": True}
        assert members.leader == "n1"
        with pytest.raises(BlixardError, match="etcdctl member") as caught:
            await one.transfer_leadership("n2")
        assert caught.value.code is Code.UNSUPPORTED
        with pytest.raises(BlixardError, match="move its data directory away") as caught:
            await two.leave_cluster(removed=True)

        await asyncio.to_thread(first.kill)

        async def written() -> bool:
            await two.create_token("later", Role.VIEWER)
            return True

        await until(written)
        assert (await two.members()).leader == "n2"
        await asyncio.to_thread(first.start)
        assert {"by two", "later"} <= {token.name for token in await one.tokens()}

        await two.remove_member("n1", data_lost=True)
        assert [member.name for member in (await two.members()).members] == ["n2"]
