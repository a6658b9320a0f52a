"""The relay with clients that are unauthorized, misbehave or are too many."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress

import aiohttp
import pytest

from blixard.security.peer_id import PeerKey, id_of, new_peer_key
from blixard.transport.relay import frames
from blixard.transport.relay.client import ClientSettings
from blixard.transport.relay.frames import FrameType, Status
from blixard.transport.relay.server.access import Access
from blixard.transport.relay.server.limits import RelayLimits
from tests.support.relay.loopback import METRICS_TOKEN, TOKEN, LoopbackRelay, loopback_relay
from tests.support.security.certificates import certificates
from tests.support.waiting import until

Http, WebSocket = aiohttp.ClientSession, aiohttp.ClientWebSocketResponse
QUICK = ClientSettings(retry_seconds=0.01, retry_seconds_max=0.05)


@pytest.fixture
async def http() -> AsyncIterator[Http]:
    connector = aiohttp.TCPConnector(ssl=certificates().client_context())
    async with aiohttp.ClientSession(connector=connector) as session:
        yield session


async def challenged(
    http: Http, relay: LoopbackRelay, protocols: tuple[str, ...] = frames.PROTOCOLS
) -> tuple[WebSocket, bytes]:
    websocket = await http.ws_connect(f"{relay.url}/relay?token={TOKEN}", protocols=protocols)
    return websocket, (await websocket.receive_bytes())[1:]


async def authenticated(
    http: Http, relay: LoopbackRelay, key: PeerKey, protocols: tuple[str, ...] = frames.PROTOCOLS
) -> WebSocket:
    websocket, challenge = await challenged(http, relay, protocols)
    await websocket.send_bytes(frames.client_auth(key, challenge))
    assert await websocket.receive_bytes() == frames.encode(FrameType.CONFIRMED)
    return websocket


async def test_a_listed_peer_needs_no_token() -> None:
    key = new_peer_key()
    async with loopback_relay(Access(peer_ids=frozenset({id_of(key)}))) as relay:
        await relay.connected_client(key, token="")
        strangers = [relay.client(token=token) for token in ("", TOKEN)]
        await until(lambda: all("denied" in stranger.state.problem for stranger in strangers))
        assert relay.metric("connections") == 1


async def test_a_client_cannot_claim_another_peers_id(relay: LoopbackRelay, http: Http) -> None:
    owner = await relay.connected_client()
    websocket, challenge = await challenged(http, relay)
    signed = frames.client_auth(new_peer_key(), challenge)
    await websocket.send_bytes(signed[:1] + bytes.fromhex(owner.peer_id) + signed[33:])
    assert "does not match" in frames.denial_reason(await websocket.receive_bytes())
    owner.send(owner.peer_id, b"still mine")
    await until(lambda: owner.received)
    assert len(owner.states) == relay.metric("refused_connections_total", reason="bad_signature")


async def test_nothing_is_forwarded_before_authentication(relay: LoopbackRelay, http: Http) -> None:
    target = await relay.connected_client()
    websocket, _ = await challenged(http, relay)
    await websocket.send_bytes(next(frames.pack_datagrams(target.peer_id, [b"x"])))
    assert (await websocket.receive()).type is aiohttp.WSMsgType.CLOSE
    assert relay.metric("forwarded_frames_total") == 0


@pytest.mark.parametrize(
    ("offered", "chosen"),
    [((frames.PROTOCOL_V1,), frames.PROTOCOL_V1), (frames.PROTOCOLS[::-1], frames.PROTOCOL_V2)],
)
async def test_the_newest_connection_of_a_peer_receives_until_it_ends(
    relay: LoopbackRelay, http: Http, offered: tuple[str, ...], chosen: str
) -> None:
    key, sender = new_peer_key(), await relay.connected_client()
    older = await authenticated(http, relay, key, offered)
    newer = await relay.connected_client(key)
    assert older.protocol == chosen
    assert await older.receive_bytes() == frames.status(chosen, Status.DUPLICATE_ID)
    sender.send(id_of(key), b"first")
    await until(lambda: newer.received)
    await newer.close()
    assert await older.receive_bytes() == frames.status(chosen, Status.HEALTHY)
    sender.send(id_of(key), b"second")
    assert frames.unpack_datagrams(await older.receive_bytes()) == [b"second"]


@pytest.mark.parametrize(
    "message",
    [b"", "text", b"\x04short", b"\x05" + bytes(35), b"\x09", b"\x3f", b"\x04" + bytes(65537)],
    ids=["empty", "text", "short", "empty batch", "bad ping", "unknown type", "too long"],
)
async def test_a_malformed_frame_ends_the_connection(
    relay: LoopbackRelay, http: Http, message: str | bytes
) -> None:
    websocket = await authenticated(http, relay, new_peer_key())
    await (
        websocket.send_str(message) if isinstance(message, str) else websocket.send_bytes(message)
    )
    await until(lambda: relay.metric("closed_connections_total", reason="protocol_error"))
    assert relay.metric("connections") == 0


async def test_a_client_that_never_reads_costs_bounded_memory_and_delays_nobody(http: Http) -> None:
    limits = RelayLimits(queue_bytes=256 * 1024, bytes_per_second=0)
    async with loopback_relay(limits=limits) as relay:
        key, sender = new_peer_key(), await relay.connected_client()
        deaf = await authenticated(http, relay, key)

        def flood() -> bool:
            # A burst overflows the queue also while the kernel's buffers still have room. The queue
            # then empties again, so its size is checked during the flood.
            queued = relay.metric("queued_bytes")
            assert queued <= limits.queue_bytes
            sender.send_batch(id_of(key), [bytes(60_000)] * 16)
            return queued > 0 and relay.metric("dropped_frames_total", reason="queue_full") > 200

        await until(flood)
        sender.send(sender.peer_id, b"still served")
        await until(lambda: sender.received)
        assert relay.metric("queued_bytes") <= limits.queue_bytes
        assert not deaf.closed


async def test_a_client_that_answers_no_ping_is_disconnected(http: Http) -> None:
    async with loopback_relay(limits=RelayLimits(ping_seconds=0.2)) as relay:
        healthy = await relay.connected_client()
        deaf = await authenticated(http, relay, new_peer_key())
        await deaf.send_bytes(frames.encode(FrameType.PONG, bytes(8)))
        await deaf.send_bytes(next(frames.pack_datagrams(healthy.peer_id, [b"x"])))
        await until(lambda: healthy.gone)
        assert relay.metric("closed_connections_total", reason="ping_timeout") == 1
        assert healthy.counters.connections == 1


async def test_a_client_that_sends_too_much_is_slowed_down_and_told() -> None:
    rate, loop = 200_000, asyncio.get_running_loop()
    async with loopback_relay(limits=RelayLimits(bytes_per_second=rate)) as relay:
        started_at = loop.time()
        greedy, modest, receiver = [await relay.connected_client() for _ in range(3)]
        greedy.send_batch(receiver.peer_id, [bytes(40_000)] * 45)
        await until(lambda: "limiting" in greedy.state.problem)
        modest.send(receiver.peer_id, b"heartbeat")
        await until(lambda: (modest.peer_id, b"heartbeat") in receiver.received)
        await until(lambda: len(receiver.received) > 7)
        allowed = rate * (1 + loop.time() - started_at) + 2 * 40_000
        assert relay.metric("forwarded_bytes_total") <= allowed
        assert greedy.state.connected
        assert modest.state.problem == ""


async def test_a_full_relay_refuses_new_peers_and_keeps_serving() -> None:
    async with loopback_relay(limits=RelayLimits(connections=2)) as relay:
        a, b = await relay.connected_client(), await relay.connected_client()
        late = relay.client(settings=QUICK)
        await until(lambda: "connection limit" in late.state.problem)
        a.send(b.peer_id, b"x")
        await until(lambda: b.received)
        await a.close()
        await until(lambda: late.state.connected)


@pytest.mark.parametrize(
    "limits", [RelayLimits(connections_per_peer=2), RelayLimits(connections=2)]
)
async def test_a_peer_over_a_limit_loses_its_oldest_connection(
    http: Http, limits: RelayLimits
) -> None:
    key = new_peer_key()
    async with loopback_relay(limits=limits) as relay:
        oldest, *_ = [await authenticated(http, relay, key) for _ in range(3)]
        async for _ in oldest:
            pass
        assert relay.metric("connections") == 2
        await until(lambda: relay.metric("closed_connections_total", reason="replaced") == 1)


async def test_a_handshake_has_a_deadline(http: Http) -> None:
    async with loopback_relay(limits=RelayLimits(handshake_seconds=0.5)) as relay:
        client = await relay.connected_client(settings=QUICK)
        reader, writer = await asyncio.open_connection("127.0.0.1", relay.port)
        with suppress(aiohttp.ClientError, aiohttp.WSMessageTypeError):  # on a very slow machine
            websocket, _ = await challenged(http, relay)
            await websocket.receive()
        assert await reader.read() == b""
        writer.close()
        assert relay.metric("refused_connections_total", reason="handshake_timeout") >= 1
        assert (client.state.connected, client.counters.connections) == (True, 1)


async def test_idle_connections_do_not_lock_out_a_client(http: Http) -> None:
    async with loopback_relay(limits=RelayLimits(handshakes_per_address=3)) as relay:
        idle = [await challenged(http, relay) for _ in range(5)]
        await relay.connected_client()
        refused = relay.metric("refused_connections_total", reason="too_many_handshakes")
        assert refused == len(idle) - 2


async def test_the_other_paths(relay: LoopbackRelay, http: Http) -> None:
    async def status(path: str, token: str = "") -> int:
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        async with http.get(relay.url + path, headers=headers) as response:
            assert ("blixard_relay_" in await response.text()) is (token == METRICS_TOKEN)
            return response.status

    paths = ("/ping", "/generate_204", "/relay", "/", "/metrics")
    assert [await status(path) for path in paths] == [200, 204, 400, 404, 401]
    assert [await status("/metrics", token) for token in (TOKEN, METRICS_TOKEN)] == [401, 200]


async def test_plain_http_gets_no_answer(relay: LoopbackRelay, http: Http) -> None:
    with pytest.raises(aiohttp.ClientError):
        await http.get(f"http://127.0.0.1:{relay.port}/ping")
