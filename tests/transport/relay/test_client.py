"""The relay client against a real relay."""

from __future__ import annotations

import asyncio
import socket
import threading

import pytest
from aiohttp import web

from blixard.model.errors import BlixardError
from blixard.transport.relay import dial, frames
from blixard.transport.relay.client import ClientSettings
from tests.support.relay.loopback import LoopbackRelay
from tests.support.security.certificates import certificates
from tests.support.waiting import until

QUICK = ClientSettings(retry_seconds=0.01, retry_seconds_max=0.05)


async def test_datagrams_arrive_in_order_with_the_senders_id(relay: LoopbackRelay) -> None:
    a, b = await relay.connected_client(), await relay.connected_client()
    sizes = [1200] * 70 + [30, 1200, 1400, 1, frames.DATAGRAM_BYTES_MAX]
    datagrams = [bytes([index]) * size for index, size in enumerate(sizes)]
    a.send_batch(b.peer_id, datagrams)
    b.send(a.peer_id, b"reply")
    await until(lambda: len(b.received) == len(datagrams) and a.received and a.rtt_seconds)
    assert b.received == [(a.peer_id, datagram) for datagram in datagrams]
    assert a.received == [(b.peer_id, b"reply")]
    assert a.state.relay_ip == "127.0.0.1"


async def test_a_datagram_queued_while_connecting_is_delivered(relay: LoopbackRelay) -> None:
    b = await relay.connected_client()
    a = relay.client()
    a.send(b.peer_id, b"early")
    await until(lambda: b.received)
    assert b.received == [(a.peer_id, b"early")]


async def test_only_receivers_learn_that_a_sender_is_gone(relay: LoopbackRelay) -> None:
    a, b, bystander = [await relay.connected_client() for _ in range(3)]
    a.send(b.peer_id, b"x")
    await until(lambda: b.received)
    await a.close()
    await until(lambda: b.gone)
    b.send(bystander.peer_id, b"after")
    await until(lambda: bystander.received)
    assert (b.gone, bystander.gone) == ([a.peer_id], [])


@pytest.mark.parametrize("announced", [False, True])
async def test_the_client_reconnects_after_a_restart(relay: LoopbackRelay, announced: bool) -> None:
    client = await relay.connected_client(settings=QUICK)
    await relay.stop(announce_restart=announced)
    await until(lambda: not client.state.connected)
    assert (client.states[1].problem == "the relay is restarting") is announced
    await relay.start()
    await until(lambda: client.state.connected)
    client.send(client.peer_id, b"again")
    await until(lambda: client.received)
    assert client.counters.connections == 2


async def test_the_queue_is_bounded(relay: LoopbackRelay) -> None:
    client = await relay.connected_client(settings=ClientSettings(queue_bytes=100_000))
    for index in range(1000):
        client.send(client.peer_id, index.to_bytes(1000))
    await until(lambda: len(client.received) + client.counters.dropped_frames == 1000)
    assert len(client.received) <= 100
    assert client.received[-1][1] == (999).to_bytes(1000)


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"token": "wrong"}, "the relay denied access: the peer ID is not listed"),
        ({"ca_pem": certificates("Other CA").ca}, "the relay's certificate is not trusted"),
    ],
)
async def test_the_state_names_the_problem(
    relay: LoopbackRelay, options: dict[str, object], problem: str
) -> None:
    client = relay.client(**options)
    await until(lambda: client.states)
    assert not client.state.connected
    assert client.state.problem.startswith(problem)


async def test_closing_does_not_wait_for_the_name_server(
    relay: LoopbackRelay, monkeypatch: pytest.MonkeyPatch
) -> None:
    resolvers: list[threading.Thread] = []
    release = threading.Event()

    def hang(*_: object) -> None:
        resolvers.append(threading.current_thread())
        release.wait()
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", hang)
    try:
        client = relay.client(url="https://relay.invalid")
        await until(lambda: resolvers)
        await client.close()
        assert resolvers[0].is_alive()
        assert resolvers[0].daemon
    finally:
        release.set()
    client = relay.client(url="https://relay.invalid")
    await until(lambda: client.states)
    assert client.state.problem == "cannot resolve relay.invalid: Name or service not known"


async def test_a_redirect_is_not_followed(relay: LoopbackRelay) -> None:
    async def redirect(_: web.BaseRequest) -> web.Response:
        return web.Response(status=307, headers={"Location": f"{relay.url}/relay"})

    context = certificates().server_context()
    loop = asyncio.get_running_loop()
    async with await loop.create_server(web.Server(redirect), "127.0.0.1", 0, ssl=context) as other:
        client = relay.client(url=f"https://127.0.0.1:{other.sockets[0].getsockname()[1]}")
        await until(lambda: client.states)
        await client.close()
    assert client.states[0].problem == "the server answered with HTTP status 307"


@pytest.mark.parametrize(
    "url",
    ["http://a", "a:443", "https://", "https://a/b", "https://u:p@a", "https://a?x", "https://a:x"],
)
def test_a_malformed_url_is_refused(url: str) -> None:
    with pytest.raises(BlixardError, match="https://HOST"):
        dial.parse_url(url)
