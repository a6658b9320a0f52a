"""Raft messages between members: ordering, batching, disconnection and reconnection."""

from __future__ import annotations

import asyncio

from msgspec.msgpack import decode
from msgspec.structs import replace

from blixard.consensus.core.messages import Entry, Message, MessageKind
from blixard.transport.grpc.peer.frames import MessageEncoder
from blixard.transport.grpc.peer.outbox import BYTES_MAX
from tests.support.security.member_certificates import authority, member
from tests.transport.grpc.peer.harness import Net
from tests.transport.grpc.peer.relay import Relay

APP, HEARTBEAT = MessageKind.APP, MessageKind.HEARTBEAT


def append(index: int, size: int = 10) -> Message:
    entry = Entry(term=1, index=index + 1, data=bytes([index % 256]) * size)
    return Message(APP, to=2, sender=1, term=1, index=index, entries=(entry,))


async def test_messages_arrive_intact_and_in_order() -> None:
    net = Net()
    sent = [append(at, size=900_000 if at % 10 == 3 else at) for at in range(100)]
    async with net.node(1) as node1, net.node(2) as node2:
        for at in range(0, 100, 5):
            node1.wire.send(2, sent[at : at + 5])
            await asyncio.sleep(0)
        await node2.engine.until(lambda: len(node2.engine.received) == 100)
        assert node2.engine.received == [(1, message) for message in sent]
        assert node1.engine.lost == []


async def test_messages_flow_in_both_directions_concurrently() -> None:
    net = Net()
    async with net.node(1) as node1, net.node(2) as node2:
        for at in range(50):
            node1.wire.send(2, [append(at)])
            node2.wire.send(1, [append(at)])
        await node2.engine.until(lambda: len(node2.engine.received) == 50)
        await node1.engine.until(lambda: len(node1.engine.received) == 50)


async def test_restarted_member_is_reconnected() -> None:
    net = Net()
    async with net.node(1) as node1:
        async with net.node(2) as node2:
            node1.wire.send(2, [append(1)])
            await node2.engine.until(lambda: node2.engine.indexes == [1])
        node1.wire.send(2, [append(2)])
        await node1.engine.until(lambda: node1.engine.lost != [])
        async with net.node(2) as node2:
            node2.wire.connect_to([1])
            while not node2.engine.received:
                node1.wire.send(2, [Message(HEARTBEAT, to=2, sender=1, term=1)])
                await asyncio.sleep(0.02)
            assert node2.engine.received[0][1].kind is HEARTBEAT
    assert set(node1.engine.lost) == {2}


async def test_announced_address_of_a_new_member_is_used() -> None:
    net = Net()
    net.unlisted = {1}
    async with net.node(1) as node1, net.node(2) as node2:
        node1.wire.send(2, [append(1)])
        await node2.engine.until(lambda: node2.engine.indexes == [1])
        node2.wire.send(1, [append(7)])
        await node1.engine.until(lambda: node1.engine.indexes == [7])
        assert list(node2.wire.addresses.unregistered_addresses()) == [1]


async def test_partition_is_detected_and_the_link_recovers_after_it() -> None:
    net = Net()
    async with net.node(1) as node1, net.node(2) as node2, Relay(net.ports[2]) as relay:
        net.via[2] = relay.port
        node1.wire.send(2, [append(1)])
        await node2.engine.until(lambda: node2.engine.indexes == [1])
        relay.cut()
        node1.wire.send(2, [append(2)])
        await node1.engine.until(lambda: node1.engine.lost == [2])
        relay.heal()
        node1.wire.send(2, [append(3)])
        async with asyncio.timeout(60):
            while 3 not in node2.engine.indexes:
                # Resend until the message arrives, as Raft does after a loss.
                node1.wire.send(2, [append(3)])
                await asyncio.sleep(0.05)
    assert 2 not in node2.engine.indexes


async def test_heartbeats_do_not_wait_for_long_appends() -> None:
    net = Net()
    async with net.node(1) as node1, net.node(2) as node2:
        node1.wire.send(2, [append(0)])
        await node2.engine.until(lambda: node2.engine.indexes == [0])
        node1.wire.send(2, [append(at, size=1_000_000) for at in range(1, 20)])
        node1.wire.send(2, [Message(HEARTBEAT, to=2, sender=1, term=1, index=99)])
        await node2.engine.until(lambda: len(node2.engine.received) == 21)
    assert node2.engine.indexes.index(99) <= 2
    assert [index for index in node2.engine.indexes if index != 99] == list(range(20))


async def test_queue_for_a_member_that_does_not_read_is_bounded() -> None:
    net = Net()
    async with net.node(1) as node1, net.node(2) as node2:
        # Both members share this event loop, so the receiver cannot read during this call.
        node1.wire.send(2, [append(at, size=1_000_000) for at in range(200)])
        await node1.engine.until(lambda: node1.engine.lost == [2])
        await node2.engine.until(lambda: len(node2.engine.received) >= 50)
    assert node2.engine.indexes == list(range(len(node2.engine.received)))
    assert len(node2.engine.received) <= BYTES_MAX // 1_000_000 + 1


async def test_certificate_renewal_drops_no_messages() -> None:
    net = Net()
    async with net.node(1) as node1, net.node(2) as node2:
        for at in range(300):
            if at % 100 == 50:
                node1.wire.present(authority().issue(member(1)))
                node2.wire.present(authority().issue(member(2)))
            node1.wire.send(2, [append(at)])
            await node2.engine.until(lambda wanted=at + 1: len(node2.engine.received) >= wanted - 5)
        await node2.engine.until(lambda: len(node2.engine.received) == 300)
        assert node2.engine.indexes == list(range(300))
        assert node1.engine.lost == []


async def test_entries_shared_by_messages_are_encoded_once() -> None:
    encoder = MessageEncoder()
    message = append(5, size=1000)
    other = replace(message, to=3, commit=4)
    assert decode(encoder.encode(message), type=Message) == message
    shared = encoder._entry_cache[id(message.entries)][1]
    assert decode(encoder.encode(other), type=Message) == other
    assert encoder._entry_cache[id(message.entries)][1] is shared


async def test_new_address_is_used_while_the_old_address_is_unresponsive() -> None:
    net = Net()
    async with net.node(1) as node1, net.node(2) as node2, Relay(net.ports[2]) as old:
        net.via[2] = old.port
        old.cut()
        node1.wire.send(2, [append(1)])
        await old.called.wait()
        node1.wire.record_address(2, f"127.0.0.1:{net.ports[2]}")
        await node1.engine.until(lambda: node1.engine.lost == [2] or node2.engine.indexes == [1])
        node1.wire.send(2, [append(2)])
        await node2.engine.until(lambda: 2 in node2.engine.indexes)
