"""Image transfers between real mover processes: over data channels, relayed, and with failures."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
from contextlib import aclosing, suppress

import pytest
from msgspec.structs import replace

from blixard.dataplane.channel.identity import Credentials, Peer
from blixard.dataplane.channel.ports import Link, LinkBrokenError
from blixard.dataplane.sidecar import supervisor
from blixard.images.mover import client
from blixard.images.mover import messages as m
from blixard.images.ports import FetchOrder
from blixard.images.swarm import messages as m_swarm
from blixard.model.errors import BlixardError, Code
from blixard.model.transfer import Carrier, Priority, Transfer, TransferPhase
from tests.support.images.bad_peers import BadPeer, ServeFunction
from tests.support.images.movers import MoverHost
from tests.support.security.member_certificates import Authority, authority, member


async def test_image_is_transferred_over_a_data_channel(
    hosts: list[MoverHost], content: bytes
) -> None:
    image = await hosts[0].import_image(content)
    last = await hosts[1].fetch(image, "n1")
    assert last.phase is TransferPhase.DONE
    assert [(source.node, source.carrier) for source in last.sources] == [("n1", Carrier.LANE)]
    assert (await hosts[1].store.get(image.sha256)).size_bytes == len(content)
    assert hosts[1].mover.transfers() == (last,)


async def test_grpc_is_the_fallback_without_a_data_channel(
    hosts: list[MoverHost], content: bytes
) -> None:
    n1, n2, n3 = hosts
    image = await n1.import_image(content)
    n1.hides_port = True
    last = await n2.fetch(image, "n1")
    assert [source.carrier for source in last.sources] == [Carrier.GRPC]
    n2.has_port = n1.has_port = False
    last = await n3.fetch(image, "n1")
    assert [source.carrier for source in last.sources] == [Carrier.GRPC]


async def test_node_behind_nat_connects_to_the_fetching_node(
    hosts: list[MoverHost], content: bytes
) -> None:
    n1, n2, n3 = hosts
    image = await n1.import_image(content)
    n1.is_behind_nat = n1.hides_port = True
    last = await n2.fetch(image, "n1")
    assert [(source.node, source.carrier) for source in last.sources] == [("n1", Carrier.LANE)]
    n3.hides_port = True
    last = await n3.fetch(image, "n1")
    assert [source.carrier for source in last.sources] == [Carrier.GRPC]


async def test_damaged_replica_is_repaired_while_guests_have_it_open(
    hosts: list[MoverHost], content: bytes
) -> None:
    """The mover can repair the file although it has no capabilities."""
    image = await hosts[0].import_image(content)
    await hosts[1].fetch(image, "n1")
    store = hosts[1].store
    path = store.path(image.sha256)
    guest = os.open(path, os.O_RDONLY)
    try:
        path.chmod(0o600)
        with path.open("r+b") as file:
            file.write(b"rot")
        path.chmod(0o444)
        assert await store.verify(image.sha256)
        last = await hosts[1].fetch(image, "n1")
        assert last.wire_bytes < 2 << 20, "undamaged chunks are not transferred"
        assert os.pread(guest, 3, 0) == content[:3]
        assert os.path.samestat(os.fstat(guest), path.stat())
    finally:
        os.close(guest)
    assert await store.is_intact(image.sha256)


@pytest.mark.parametrize("killed", [0, 1])
@pytest.mark.slow
async def test_killed_mover_is_replaced_and_the_transfer_resumes(
    hosts: list[MoverHost], content: bytes, killed: int
) -> None:
    image = await hosts[0].import_image(content)
    order = FetchOrder(
        sha256=image.sha256,
        size_bytes=image.size_bytes,
        holders=("n1",),
        max_bytes_per_second=8 << 20,
    )
    steps: list[Transfer] = []
    async for step in hosts[1].mover.fetch(order):
        if not steps and step.wire_bytes:
            os.kill(hosts[killed].started[0].pid, signal.SIGKILL)
            steps.append(step)
    assert hosts[1].mover.transfers()[0].phase is TransferPhase.DONE
    assert len(hosts[killed].started) == 2
    assert (await hosts[1].store.get(image.sha256)).size_bytes == len(content)


async def test_callers_share_a_transfer_and_any_can_cancel_it(
    hosts: list[MoverHost], content: bytes
) -> None:
    image = await hosts[0].import_image(content)
    order = FetchOrder(
        sha256=image.sha256, size_bytes=image.size_bytes, holders=("n1",), max_bytes_per_second=1
    )
    async with aclosing(hosts[1].mover.fetch(order)) as leaving:
        await anext(leaving)
    joined = asyncio.create_task(_fetch_steps(hosts[1], order))  # noqa: TID251
    while not hosts[1].started:
        await asyncio.sleep(0.01)
    await hosts[1].mover.cancel(image.sha256)
    with pytest.raises(BlixardError) as caught:
        await joined
    assert caught.value.code is Code.CONFLICT
    assert hosts[1].mover.transfers()[0].phase is TransferPhase.CANCELLED
    await hosts[1].mover.cancel(image.sha256)


async def _fetch_steps(host: MoverHost, order: FetchOrder) -> list[Transfer]:
    return [step async for step in host.mover.fetch(order)]


async def test_idle_mover_exits(
    hosts: list[MoverHost], content: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(supervisor, "KEEP_ALIVE_SECONDS", 0.0)
    for host in hosts:
        host.begin = replace(host.begin, idle_seconds=0.2)
    image = await hosts[0].import_image(content)
    await hosts[1].fetch(image, "n1")
    async with asyncio.timeout(60):
        while any(host.mover.supervisor.running for host in hosts):
            await asyncio.sleep(0.05)
    before = [len(host.started) for host in hosts]
    await hosts[2].fetch(image, "n1")
    # On a busy host, a mover may exit and restart between two steps of a fetch.
    again = [len(host.started) > count for host, count in zip(hosts, before, strict=True)]
    assert (min(before[:2]) > 0, before[2], again) == (True, 0, [True, False, True])


async def test_a_removed_node_loses_its_links(hosts: list[MoverHost], content: bytes) -> None:
    image = await hosts[0].import_image(content)
    order = FetchOrder(
        sha256=image.sha256,
        size_bytes=image.size_bytes,
        holders=("n1",),
        max_bytes_per_second=1 << 20,
    )
    async with aclosing(hosts[1].mover.fetch(order)) as steps:
        async for step in steps:
            if step.wire_bytes:
                break
        del hosts[1].others["n1"]  # as happens on the other nodes
        await hosts[0].mover.supervisor.notify(m.Forget(peer="n2"))
        async for step in steps:
            if step.sources[0].problem:
                return
    raise AssertionError("the transfer continued")


async def test_new_data_channels_use_the_new_certificate(
    hosts: list[MoverHost], content: bytes
) -> None:
    image = await hosts[0].import_image(content)
    untrusted = Authority().issue(member(1))
    await hosts[0].mover.supervisor.ensure_running()
    other = Credentials(chain=untrusted.chain_pem, key=untrusted.key_pem, ca=untrusted.ca_cert_pem)
    await hosts[0].mover.supervisor.notify(m.Present(credentials=other))
    last = await hosts[1].fetch(image, "n1")
    assert [source.carrier for source in last.sources] == [Carrier.GRPC], (
        "n2 does not trust that CA"
    )
    held = authority().issue(member(1))
    own = Credentials(chain=held.chain_pem, key=held.key_pem, ca=held.ca_cert_pem)
    await hosts[0].mover.supervisor.notify(m.Present(credentials=own))
    last = await hosts[2].fetch(image, "n1")
    assert [source.carrier for source in last.sources] == [Carrier.LANE]


async def test_transfer_is_abandoned_after_repeated_mover_crashes(
    hosts: list[MoverHost], content: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client, "FIRST_PAUSE_SECONDS", 0.001)
    image = await hosts[0].import_image(content)
    hosts[1].begin = replace(hosts[1].begin, root="/nonexistent")
    with pytest.raises(BlixardError, match="exited 6 times during this transfer") as caught:
        await hosts[1].fetch(image, "n1")
    assert caught.value.code is Code.INTERNAL
    assert len(hosts[1].started) == 6


async def test_sending_to_a_dead_mover_fails(hosts: list[MoverHost]) -> None:
    """Both a send that is blocked on a full buffer and a later send fail."""
    process = await hosts[0].mover.supervisor.ensure_running()
    os.kill(process.pid, signal.SIGSTOP)

    async def fill() -> None:
        while True:
            await process.send(m.Forget(peer="n" * 50_000))

    waiting = asyncio.create_task(fill())  # noqa: TID251
    for _ in range(20):
        await asyncio.sleep(0)
    os.kill(process.pid, signal.SIGKILL)
    with pytest.raises(ConnectionError):
        await waiting
    while hosts[0].mover.supervisor.running is process:
        await asyncio.sleep(0.01)
    await process.wait_exit()
    with pytest.raises(ConnectionError):
        await process.send(m.Forget(peer="n2"))
    assert await hosts[0].mover.supervisor.ensure_running() is not process


async def test_mover_killed_while_storing_an_image_does_not_block_the_next(
    hosts: list[MoverHost], content: bytes
) -> None:
    """The leftover file is already read-only, and the next mover cannot modify such a file."""
    image = await hosts[0].import_image(content)
    left = hosts[1].store.root / "arriving" / image.sha256
    left.write_bytes(content)
    left.chmod(0o444)
    last = await hosts[1].fetch(image, "n1")
    assert last.wire_bytes == 0, "the leftover file is complete"
    assert not left.exists()


def _endless_manifest(link: Link, sha256: str) -> None:
    link.receive()
    with suppress(LinkBrokenError):
        while True:
            link.send(m_swarm.encode(m_swarm.ManifestPart("0" * 64, 1 << 40)), bytes(1 << 20))


def _impossible_reader(link: Link, sha256: str) -> None:
    frame = link.receive()
    assert frame is not None
    begin = m_swarm.decode_from_fetcher(frame[0])
    assert isinstance(begin, m_swarm.Begin)
    with suppress(LinkBrokenError):
        if not begin.manifest:
            link.send(m_swarm.encode(m_swarm.Readers(("n" * 250_000,))))
            link.receive()
    link.close()


@pytest.mark.parametrize(
    ("serve", "problem"),
    [(_endless_manifest, "invalid manifest"), (_impossible_reader, "sent an invalid message")],
)
async def test_peer_that_sends_oversized_messages_is_dropped(
    hosts: list[MoverHost], content: bytes, serve: ServeFunction, problem: str
) -> None:
    image = await hosts[0].import_image(content)
    hosts[1].others["bad"] = BadPeer("bad", serve)  # type: ignore[assignment]
    async with asyncio.timeout(60):
        order = FetchOrder(
            sha256=image.sha256,
            size_bytes=image.size_bytes,
            holders=("bad", "n1"),
        )
        # The rate limit keeps the fetch running until the bad peer has had its turn.
        slow = replace(order, max_bytes_per_second=128 << 10)
        async with aclosing(hosts[1].mover.fetch(slow)) as steps:
            while not any(problem in source.problem for source in (await anext(steps)).sources):
                pass
        await hosts[1].mover.cancel(image.sha256)
        last = (await _fetch_steps(hosts[1], order))[-1]
    assert last.done_bytes == image.size_bytes


@pytest.mark.slow
async def test_restarted_mover_reuses_the_port(
    hosts: list[MoverHost], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(supervisor, "KEEP_ALIVE_SECONDS", 0.0)
    host = hosts[0]
    host.begin = replace(host.begin, idle_seconds=0.01)
    with socket.create_server(("127.0.0.1", 0)) as free:
        host.port = free.getsockname()[1]
    for _ in range(5):
        first = await host.mover.supervisor.ensure_running()
        while host.mover.supervisor.running is first:
            await asyncio.sleep(0)
        assert (await host.mover.supervisor.ensure_running()).port == host.port


class UnresponsivePeer(BadPeer):
    """A node that never answers."""

    async def admit(self, peer: Peer, sha256: str) -> tuple[int, bytes]:
        await asyncio.Event().wait()
        raise AssertionError


@pytest.mark.parametrize("how", ["cancelled", "closed"])
async def test_unresponsive_peer_does_not_delay_cancel_or_close(
    hosts: list[MoverHost], content: bytes, how: str
) -> None:
    image = await hosts[0].import_image(content)
    hosts[1].others["deaf"] = UnresponsivePeer("deaf", _endless_manifest)  # type: ignore[assignment]
    order = FetchOrder(
        sha256=image.sha256,
        size_bytes=image.size_bytes,
        holders=("n1", "deaf"),
        max_bytes_per_second=8 << 20,
    )
    async with asyncio.timeout(20), aclosing(hosts[1].mover.fetch(order)) as steps:
        async for step in steps:
            if step.wire_bytes:
                break
        await (
            hosts[1].mover.cancel(image.sha256) if how == "cancelled" else hosts[1].mover.close()
        )
    left = hosts[1].store.root / "arriving" / f"{image.sha256}.map"
    assert left.exists(), "the partial transfer was not saved"


def _long_refusal(link: Link, sha256: str) -> None:
    with suppress(LinkBrokenError):
        link.receive()
        link.send(m_swarm.encode(m_swarm.Refuse("\x1b[2Jno " * 30_000)))
    link.close()


async def test_long_refusal_is_truncated(
    hosts: list[MoverHost], content: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An oversized refusal would keep both the problem and the result from reaching the daemon."""
    image = await hosts[0].import_image(content)
    hosts[1].others["bad"] = BadPeer("bad", _long_refusal)  # type: ignore[assignment]
    order = FetchOrder(sha256=image.sha256, size_bytes=image.size_bytes, holders=("bad",))
    async with asyncio.timeout(30):
        async for step in hosts[1].mover.fetch(order):
            output = [source.problem for source in step.sources if source.problem]
            if output:
                assert output[0].startswith("?[2Jno ?[2Jno")
                return


async def test_urgent_fetch_joins_a_prefetch_and_raises_its_priority(
    hosts: list[MoverHost], content: bytes
) -> None:
    """A starting VM needs an image that is being prefetched, which sources send last."""
    image = await hosts[0].import_image(content)
    early = FetchOrder(
        sha256=image.sha256,
        size_bytes=image.size_bytes,
        holders=("n1",),
        priority=Priority.PREFETCH,
        max_bytes_per_second=1 << 20,
    )
    urgent = replace(early, priority=Priority.BOOT, max_bytes_per_second=None)
    async with aclosing(hosts[1].mover.fetch(early)) as steps:
        async for step in steps:
            if step.wire_bytes:
                break
        last = (await _fetch_steps(hosts[1], urgent))[-1]
        assert (last.phase, last.priority) == (TransferPhase.DONE, Priority.BOOT)
        assert last.wire_bytes < last.total_bytes - (8 << 20), (
            "received chunks were transferred again"
        )
        phases = {step.phase async for step in steps}
        assert TransferPhase.DONE in phases and TransferPhase.CANCELLED not in phases
