"""The congestion controller on a simulated link, without sockets and clocks."""

from __future__ import annotations

import heapq
import random
from dataclasses import dataclass

import pytest
from aioquic.quic.packet import QuicPacketType
from aioquic.quic.packet_builder import QuicSentPacket
from aioquic.tls import Epoch

from blixard.transport.quic.engine import Settings
from blixard.transport.quic.engine.bbr import Bbr

DATAGRAM = 1452
MB = 1_000_000


@dataclass(frozen=True)
class Link:
    """A link of `rate` bytes/s with a queue and a round-trip delay."""

    rate: float
    delay: float
    queue: int
    loss: float = 0.0


def sent_packet(number: int, now: float, size: int = DATAGRAM) -> QuicSentPacket:
    return QuicSentPacket(
        epoch=Epoch.ONE_RTT,
        in_flight=True,
        is_ack_eliciting=True,
        is_crypto_packet=False,
        packet_number=number,
        packet_type=QuicPacketType.ONE_RTT,
        sent_time=now,
        sent_bytes=size,
    )


def send_for(seconds: float, link: Link, flows: int = 1) -> list[float]:
    """Return each flow's rate in bytes/s over the second half of the simulation."""
    rng = random.Random(1)
    controls = [Bbr(max_datagram_size=DATAGRAM) for _ in range(flows)]
    delivered = [0] * flows
    free_at, step = 0.0, 0.0005
    acks: list[tuple[float, int, int, QuicSentPacket, bool]] = []
    number = 0
    for tick in range(int(seconds / step)):
        now = tick * step
        while acks and acks[0][0] <= now:
            at, _, flow, packet, lost = heapq.heappop(acks)
            control = controls[flow]
            if lost:
                control.on_packets_lost(now=now, packets=[packet])
            else:
                assert packet.sent_time is not None
                control.on_packet_acked(now=now, packet=packet)
                control.on_rtt_measurement(now=now, rtt=at - packet.sent_time)
                if now > seconds / 2:
                    delivered[flow] += packet.sent_bytes
        for flow in rng.sample(range(flows), flows):
            control = controls[flow]
            while (
                control.bytes_in_flight + DATAGRAM <= control.congestion_window
                and control.next_send_time(now) is None
            ):
                packet = sent_packet(number, now)
                number += 1
                control.update_after_send(now)
                control.on_packet_sent(packet=packet)
                control.on_batch_built(app_limited=False)
                full = (free_at - now) * link.rate > link.queue
                if not full:
                    free_at = max(free_at, now) + DATAGRAM / link.rate
                lost = full or rng.random() < link.loss
                ack_at = max(free_at, now) + link.delay
                heapq.heappush(acks, (ack_at, number, flow, packet, lost))
    return [total / (seconds / 2) for total in delivered]


@pytest.mark.parametrize("loss", [0.0, 0.01, 0.05])
def test_link_is_saturated_despite_packet_loss(loss: float) -> None:
    (rate,) = send_for(6, Link(2 * MB, 0.02, 100_000, loss))
    assert rate > 0.8 * 2 * MB * (1 - loss)


def test_link_with_a_short_queue_is_saturated() -> None:
    (rate,) = send_for(6, Link(2 * MB, 0.02, 20_000))
    assert rate > 0.7 * 2 * MB


def test_two_flows_share_the_link() -> None:
    rates = send_for(12, Link(2 * MB, 0.02, 80_000), flows=2)
    assert sum(rates) > 0.8 * 2 * MB
    assert min(rates) > 0.25 * sum(rates)


@pytest.mark.parametrize("size", [DATAGRAM, Settings().datagram_bytes])
def test_low_bandwidth_estimate_does_not_hold_back_the_keepalive(size: int) -> None:
    """Each round delivers one packet in two seconds, as on a stalled host with a lossy path."""
    control, now = Bbr(max_datagram_size=DATAGRAM), 0.0
    control.on_rtt_measurement(now=now, rtt=0.02)
    for number in range(8):
        packet = sent_packet(number, now)
        control.on_packet_sent(packet=packet)
        now += 2
        control.on_packet_acked(now=now, packet=packet)
    pauses = []
    for number in range(8, 40):
        ready_at = now
        while (resumes_at := control.next_send_time(now)) is not None:
            now = resumes_at
        pauses.append(now - ready_at)
        control.on_packet_sent(packet=sent_packet(number, now, size))
    assert 0 < max(pauses) < Settings().ping_seconds / 2
