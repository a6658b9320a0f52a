"""Raft's messages between members: order, batches, breaks, and what comes after a break."""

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


async def test_messages_arrive_whole_and_in_order() -> None:
    net = Net()
    sent = [append(at, size=900_000 if at % 10 == 3 else at) for at in range(100)]
    async with net.node(1) as one, net.node(2) as two:
        for at in range(0, 100, 5):
            one.wire.send(2, sent[at : at + 5])
            await asyncio.sleep(0)
        await two.engine.until(lambda: len(two.engine.received) == 100)
        assert two.engine.received == [(1, message) for message in sent]
        assert one.engine.lost == []


async def test_both_directions_at_once() -> None:
    net = Net()
    async with net.node(1) as one, net.node(2) as two:
        for at in range(50):
            one.wire.send(2, [append(at)])
            two.wire.send(1, [append(at)])
        await two.engine.until(lambda: len(two.engine.received) == 50)
        await one.engine.until(lambda: len(one.engine.received) == 50)


async def test_a_restarted_member_is_connected_again() -> None:
    net = Net()
    async with net.node(1) as one:
        async with net.node(2) as two:
            one.wire.send(2, [append(1)])
            await two.engine.until(lambda: two.engine.indexes == [1])
        one.wire.send(2, [append(2)])
        await one.engine.until(lambda: one.engine.lost != [])
        async with net.node(2) as two:
            two.wire.connect_to([1])
            while not two.engine.received:
                one.wire.send(2, [Message(HEARTBEAT, to=2, sender=1, term=1)])
                await asyncio.sleep(0.02)
            assert two.engine.received[0][1].kind is HEARTBEAT
    assert set(one.engine.lost) == {2}


async def test_the_address_that_a_new_member_gave_itself_is_used() -> None:
    net = Net()
    net.unlisted = {1}
    async with net.node(1) as one, net.node(2) as two:
        one.wire.send(2, [append(1)])
        await two.engine.until(lambda: two.engine.indexes == [1])
        two.wire.send(1, [append(7)])
        await one.engine.until(lambda: one.engine.indexes == [7])


async def test_a_cut_link_is_noticed_and_found_again_when_it_heals() -> None:
    net = Net()
    async with net.node(1) as one, net.node(2) as two, Relay(net.ports[2]) as relay:
        net.via[2] = relay.port
        one.wire.send(2, [append(1)])
        await two.engine.until(lambda: two.engine.indexes == [1])
        relay.cut()
        one.wire.send(2, [append(2)])
        await one.engine.until(lambda: one.engine.lost == [2])
        relay.heal()
        one.wire.send(2, [append(3)])
        async with asyncio.timeout(60):
            while 3 not in two.engine.indexes:
                # As Raft does after a loss: again, until it is answered.
                one.wire.send(2, [append(3)])
                await asyncio.sleep(0.05)
    assert 2 not in two.engine.indexes


async def test_heartbeats_do_not_wait_for_long_appends() -> None:
    net = Net()
    async with net.node(1) as one, net.node(2) as two:
        one.wire.send(2, [append(0)])
        await two.engine.until(lambda: two.engine.indexes == [0])
        one.wire.send(2, [append(at, size=1_000_000) for at in range(1, 20)])
        one.wire.send(2, [Message(HEARTBEAT, to=2, sender=1, term=1, index=99)])
        await two.engine.until(lambda: len(two.engine.received) == 21)
    assert two.engine.indexes.index(99) <= 2
    assert [index for index in two.engine.indexes if index != 99] == list(range(20))


async def test_a_member_that_reads_nothing_costs_bounded_memory() -> None:
    net = Net()
    async with net.node(1) as one, net.node(2) as two:
        # The other's event loop is this one: it reads nothing while this does not wait.
        one.wire.send(2, [append(at, size=1_000_000) for at in range(200)])
        await one.engine.until(lambda: one.engine.lost == [2])
        await two.engine.until(lambda: len(two.engine.received) >= 50)
    assert two.engine.indexes == list(range(len(two.engine.received)))
    assert len(two.engine.received) <= BYTES_MAX // 1_000_000 + 1


async def test_a_renewed_certificate_drops_nothing() -> None:
    net = Net()
    async with net.node(1) as one, net.node(2) as two:
        for at in range(300):
            if at % 100 == 50:
                one.wire.present(authority().issue(member(1)))
                two.wire.present(authority().issue(member(2)))
            one.wire.send(2, [append(at)])
            await two.engine.until(lambda wanted=at + 1: len(two.engine.received) >= wanted - 5)
        await two.engine.until(lambda: len(two.engine.received) == 300)
        assert two.engine.indexes == list(range(300))
        assert one.engine.lost == []


async def test_entries_shared_by_messages_are_encoded_once() -> None:
    encoder = MessageEncoder()
    message = append(5, size=1000)
    other = replace(message, to=3, commit=4)
    assert decode(encoder.encode(message), type=Message) == message
    shared = encoder._entry_cache[id(message.entries)][1]
    assert decode(encoder.encode(other), type=Message) == other
    assert encoder._entry_cache[id(message.entries)][1] is shared


async def test_a_member_that_moves_is_followed_while_its_old_address_is_silent() -> None:
    net = Net()
    async with net.node(1) as one, net.node(2) as two, Relay(net.ports[2]) as old:
        net.via[2] = old.port
        old.cut()
        one.wire.send(2, [append(1)])
        await old.called.wait()
        one.wire.record_address(2, f"127.0.0.1:{net.ports[2]}")
        await one.engine.until(lambda: one.engine.lost == [2] or two.engine.indexes == [1])
        one.wire.send(2, [append(2)])
        await two.engine.until(lambda: 2 in two.engine.indexes)
