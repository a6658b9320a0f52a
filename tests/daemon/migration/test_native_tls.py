"""Setting up native TLS between nodes: the probe, the certificates and QEMU's connections."""

from __future__ import annotations

import asyncio
import shutil
import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, closing, suppress
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.daemon.migration import native_tls
from blixard.hypervisor.contract.migration import NativeEndpoint
from blixard.hypervisor.contract.native_tls import NATIVE_FIELD, ProbeOffer
from blixard.hypervisor.contract.tunnels import Tunnel
from blixard.hypervisor.host import tcp_sockets
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.members import MemberRecord
from tests.support.migration.native_tls import NativeNode, needs_abort
from tests.support.migration.tunnels import TunnelHost
from tests.support.unix import short_directory
from tests.support.waiting import until

pytestmark = [needs_abort, pytest.mark.slow]


@pytest.fixture
async def nodes() -> AsyncIterator[list[NativeNode]]:
    """Nodes n1, n2 and n3. n2 is the target, and has ports for two migrations."""
    with short_directory() as root:
        members: dict[str, MemberRecord] = {}
        made = [NativeNode(TunnelHost(root, number, members), ports=4) for number in (1, 2, 3)]
        yield made
        await asyncio.gather(*(node.close() for node in made))


@pytest.fixture
async def stack(nodes: list[NativeNode]) -> AsyncIterator[AsyncExitStack]:
    async with AsyncExitStack() as made:
        yield made


async def start(
    stack: AsyncExitStack, source: NativeNode, target: NativeNode, operation: str = "move-1"
) -> tuple[NativeEndpoint, Tunnel]:
    """Set up an attempt until the point at which libvirt would be called."""
    name, sockets = source.host.name, target.host.sockets
    attempt = await source.native.probe(target.host.name, target.native.answer_probe(name))
    stack.push_async_callback(attempt.close)
    tunnel_offer, offer = await target.native.admit(name, operation, sockets, attempt.request)
    tunnel = await source.host.tunnels.open(tunnel_offer, source.host.sockets)
    stack.push_async_callback(tunnel.close)
    return await attempt.start(offer, tunnel), tunnel


def tls_object(endpoint: str, directory: Path) -> str:
    return f"--object=tls-creds-x509,id=tls,endpoint={endpoint},dir={directory},verify-peer=on"


async def can_read_disk(endpoint: NativeEndpoint, certificates: Path) -> bool:
    options = (
        f"driver=nbd,host={endpoint.address},port={endpoint.disks_port},tls-creds=tls,"
        f"tls-hostname={endpoint.server_name}"
    )
    client = await asyncio.create_subprocess_exec(
        "qemu-img", "info", tls_object("client", certificates), "--image-opts", options
    )
    return await client.wait() == 0


@pytest.mark.skipif(shutil.which("qemu-nbd") is None, reason="needs qemu-nbd")
async def test_qemu_accepts_only_the_source_of_its_own_migration(
    nodes: list[NativeNode], stack: AsyncExitStack, tmp_path: Path
) -> None:
    source, target, other = nodes
    endpoint, _ = await start(stack, source, target)
    own = shutil.copytree(source.directory.path, tmp_path / "own")
    server = await asyncio.create_subprocess_exec(
        "qemu-nbd", tls_object("server", target.directory.path), "--tls-creds=tls", "--persistent",
        "--bind=127.0.0.1", f"--port={endpoint.disks_port}", "--image-opts", "driver=null-co",
    )  # fmt: skip
    stack.push_async_callback(server.wait)
    stack.callback(server.kill)
    await until(lambda: not target.files)
    await start(stack, other, target, "move-2")
    foreign = shutil.copytree(other.directory.path, tmp_path / "foreign")
    with (foreign / "ca-cert.pem").open("ab") as trusted:  # so that only the server can refuse
        trusted.write((own / "ca-cert.pem").read_bytes())
    assert not await can_read_disk(endpoint, foreign)
    assert await can_read_disk(endpoint, own)


async def test_certificates_are_removed_when_qemu_has_started_and_connections_end_with_the_tunnel(
    nodes: list[NativeNode], stack: AsyncExitStack
) -> None:
    source, target, _ = nodes
    endpoint, tunnel = await start(stack, source, target)
    assert source.files == {"ca-cert.pem", "client-cert.pem", "client-key.pem"}
    address = endpoint.address, endpoint.memory_port
    with socket.create_server(address), socket.create_connection(address) as qemu:
        await until(lambda: not source.files and not target.files)
        await tunnel.close()
        with pytest.raises(ConnectionError):
            await asyncio.to_thread(qemu.recv, 1)
        # libvirt can open a connection after the tunnel has ended.
        with socket.create_connection(address) as late, pytest.raises(ConnectionError):
            await asyncio.to_thread(late.recv, 1)


async def test_restarted_daemon_aborts_the_connections_of_its_predecessor(
    nodes: list[NativeNode], stack: AsyncExitStack
) -> None:
    source, target, _ = nodes
    endpoint, _ = await start(stack, source, target)
    address = endpoint.address, endpoint.disks_port
    with socket.create_server(address), socket.create_connection(address) as qemu:
        source.new_daemon().recover()
        assert not source.files
        with pytest.raises(ConnectionAbortedError):
            qemu.recv(1)


async def test_target_is_busy_until_its_qemu_has_started_or_the_tunnel_has_ended(
    nodes: list[NativeNode], stack: AsyncExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    source, target, other = nodes
    async with AsyncExitStack() as first:
        await start(first, source, target)
        monkeypatch.setattr(native_tls, "ADMIT_WAIT_SECONDS", 0.01)
        with pytest.raises(BlixardError, match="still starting on node n2") as caught:
            await start(first, other, target, "move-2")
    assert (caught.value.code, caught.value.field) == (Code.CONFLICT, NATIVE_FIELD)
    await until(lambda: not target.files)
    await start(stack, other, target, "move-2")


async def test_probe_names_a_port_that_cannot_be_reached(nodes: list[NativeNode]) -> None:
    source, target, _ = nodes
    offer = target.native.answer_probe("n1")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        port = closed.getsockname()[1]
        unreachable = replace(offer, ports=offer.ports._replace(memory=port))
        with pytest.raises(BlixardError, match=rf"port {port} of n2 \(connection refused\)"):
            await source.native.probe("n2", unreachable)


async def test_probe_detects_a_forwarded_port(
    nodes: list[NativeNode], stack: AsyncExitStack
) -> None:
    source, target, _ = nodes
    offer = target.native.answer_probe("n1")

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(ConnectionError):
            while data := await reader.read(4096):
                writer.write(data)

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        inner = await asyncio.open_connection("127.0.0.1", offer.ports.disks)
        await asyncio.gather(copy(reader, inner[1]), copy(inner[0], writer))

    router = await stack.enter_async_context(await asyncio.start_server(forward, "127.0.0.1", 0))
    ports = offer.ports._replace(disks=router.sockets[0].getsockname()[1])
    with pytest.raises(BlixardError, match="only through address translation"):
        await source.native.probe("n2", replace(offer, ports=ports))


async def test_probe_is_answered_only_for_the_node_that_asked(nodes: list[NativeNode]) -> None:
    source, target, other = nodes
    offer = target.native.answer_probe("n1")
    with pytest.raises(BlixardError, match="cannot connect to port"):
        await other.native.probe("n2", offer)
    await source.native.probe("n2", offer)
    assert not any(map(tcp_sockets.is_listening, offer.ports))


async def test_ports_that_are_in_use_are_skipped(nodes: list[NativeNode]) -> None:
    target = nodes[1]
    offers: list[ProbeOffer] = [target.native.answer_probe("n1") for _ in range(2)]
    assert len({port for offer in offers for port in offer.ports}) == 4
    with pytest.raises(BlixardError, match=r"no free ports in migration\.native_ports"):
        target.native.answer_probe("n1")


async def test_invalid_key_is_refused_and_frees_the_directory(
    nodes: list[NativeNode], stack: AsyncExitStack
) -> None:
    source, target, _ = nodes
    attempt = await source.native.probe("n2", target.native.answer_probe("n1"))
    request = replace(attempt.request, public_key=b"no key")
    with pytest.raises(BlixardError, match="expected an elliptic-curve public key"):
        await target.native.admit("n1", "move-1", target.host.sockets, request)
    await start(stack, source, target)
