"""BBR-style congestion control, based on the delivery rate rather than on loss. Does no I/O.

Cubic and Reno treat each loss as a full queue. On a 20 ms path with 1% loss they reach a thirtieth
of its capacity. This controller measures the delivery rate once per round trip, paces at the best
rate of the recent rounds, and keeps about two round trips of data in flight. It follows Cardwell et
al., "BBR: Congestion-Based Congestion Control" (2016), and uses none of their code.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from enum import Enum

from aioquic.quic.configuration import SMALLEST_MAX_DATAGRAM_SIZE
from aioquic.quic.congestion.base import QuicCongestionControl, register_congestion_control
from aioquic.quic.packet_builder import QuicSentPacket

NAME = "bbr"

_STARTUP_GAIN = 2.77
_DRAIN_GAIN = 0.35
_CYCLE = (1.25, 0.75, 1.0, 1.0, 1.0, 1.0, 1.0, 1.0)
"""Pacing gains: periodically probe for more bandwidth, then drain the resulting queue."""

_WINDOW_GAIN = 2.0
_ROUNDS_KEPT = len(_CYCLE) + 2
_GROWTH, _ROUNDS_WITHOUT = 1.25, 3
_LOSS_MAX = 0.2
"""Above this loss rate, the bandwidth samples of earlier rounds are discarded."""

_TURN_SECONDS = 0.005
"""How long the event loop may be busy with other work, during which no ACK is processed."""

_RTT_SECONDS = 10.0
"""How long the minimum RTT is valid before it is measured again with an empty queue."""

_WINDOW_DATAGRAMS_MIN = 4
_BURST_SECONDS = 0.002
"""The duration of one burst. Event loop timers have a resolution of one millisecond."""

_BURST_DATAGRAMS_MIN = 10
_LATE_SECONDS = 0.01
"""The maximum delay that the pacer makes up for when data waited on a late timer."""


class _Mode(Enum):
    STARTUP = 0
    DRAIN = 1
    PROBE_BANDWIDTH = 2
    PROBE_RTT = 3


class Bbr(QuicCongestionControl):
    """The congestion controller and pacer of one connection."""

    def __init__(self, *, max_datagram_size: int) -> None:
        super().__init__(max_datagram_size=max_datagram_size)
        self.datagram = max_datagram_size
        self._mode = _Mode.STARTUP
        self._bandwidth = 0.0
        self._samples: deque[float] = deque(maxlen=_ROUNDS_KEPT)
        self._rtt = 0.0
        self._rtt_at = 0.0
        self._best_before = 0.0
        self._rounds_without = 0
        self._cycle = 0
        # The current round, which ends with the ACK of a packet sent after the round began.
        self._began_at = 0.0
        self._ends_with = 0
        self._next_packet = 0
        self._delivered = 0
        self._lost = 0
        self._idle = False
        # The pacer. `_allowance` bytes may be sent now. `_held`: data waits for more allowance.
        self._held = False
        self._rate = 0.0
        self._allowance = 0.0
        self._building = 0
        self._filled_at = 0.0
        self._resumes_at = 0.0
        self.long_lost = 0
        """Consecutive losses of datagrams above the minimum QUIC size, with none acknowledged. MTU
        probes are longer than `datagram` and are not counted.
        """

    def built(self, *, all_data: bool) -> None:
        """Record that a batch of packets was built and counted.

        :param all_data: the sender ran out of data, so this round is application-limited and does
            not measure the path.
        """
        self._building = 0
        self._idle = self._idle or all_data

    # aioquic's congestion controller interface.

    def on_packet_sent(self, *, packet: QuicSentPacket) -> None:
        """As QuicCongestionControl."""
        self.bytes_in_flight += packet.sent_bytes
        self._next_packet = packet.packet_number + 1
        self._allowance -= packet.sent_bytes

    def on_packet_acked(self, *, now: float, packet: QuicSentPacket) -> None:
        """As QuicCongestionControl."""
        self.bytes_in_flight -= packet.sent_bytes
        self._delivered += packet.sent_bytes
        if packet.sent_bytes > SMALLEST_MAX_DATAGRAM_SIZE:
            self.long_lost = 0
        if packet.packet_number >= self._ends_with:
            elapsed = now - self._began_at
            if self._rtt and elapsed >= max(self._rtt, _TURN_SECONDS):
                self._end_round(now, elapsed)

    def on_packets_expired(self, *, packets: Iterable[QuicSentPacket]) -> None:
        """As QuicCongestionControl."""
        for packet in packets:
            self.bytes_in_flight -= packet.sent_bytes

    def on_packets_lost(self, *, now: float, packets: Iterable[QuicSentPacket]) -> None:
        """As QuicCongestionControl."""
        long = False
        for packet in packets:
            self.bytes_in_flight -= packet.sent_bytes
            self._lost += packet.sent_bytes
            long = long or SMALLEST_MAX_DATAGRAM_SIZE < packet.sent_bytes <= self.datagram
        self.long_lost += long

    def on_persistent_congestion(self) -> None:
        """As QuicCongestionControl. Restart, because nothing was delivered for a long time."""
        self._samples.clear()
        self._mode = _Mode.STARTUP
        self._best_before = self._bandwidth = 0.0
        self.congestion_window = _WINDOW_DATAGRAMS_MIN * self.datagram

    def on_rtt_measurement(self, *, now: float, rtt: float) -> None:
        """As QuicCongestionControl."""
        if not self._rtt:
            self._began_at = now
            self._ends_with = self._next_packet
            self._delivered = self._lost = 0
            self._rate = _STARTUP_GAIN * self.congestion_window / max(rtt, _TURN_SECONDS)
        if not self._rtt or rtt <= self._rtt:
            self._rtt, self._rtt_at = rtt, now

    # Rounds.

    def _end_round(self, now: float, elapsed: float) -> None:
        sample = self._delivered / elapsed
        if self._lost > _LOSS_MAX * (self._lost + self._delivered):
            self._samples.clear()
        if not self._idle or sample > self._bandwidth:
            self._samples.append(sample)
            self._bandwidth = max(self._samples)
        self._change_mode(now)
        self._began_at = now
        self._ends_with = self._next_packet
        self._delivered = self._lost = 0
        self._idle = False
        self._apply()

    def _change_mode(self, now: float) -> None:
        if self._mode is _Mode.STARTUP:
            if self._bandwidth >= self._best_before * _GROWTH:
                self._best_before, self._rounds_without = self._bandwidth, 0
            elif not self._idle:
                self._rounds_without += 1
            if self._rounds_without >= _ROUNDS_WITHOUT:
                self._mode = _Mode.DRAIN
        elif self._mode is _Mode.PROBE_RTT:
            self._mode = _Mode.PROBE_BANDWIDTH
        elif now - self._rtt_at > _RTT_SECONDS:
            # With little data in flight, the next samples show the path's true RTT.
            self._mode = _Mode.PROBE_RTT
            self._rtt_at = now
            self._rtt *= _GROWTH
        elif self._mode is _Mode.DRAIN:
            if self.bytes_in_flight <= self._bandwidth * (self._rtt + _TURN_SECONDS):
                self._mode = _Mode.PROBE_BANDWIDTH
                self._cycle = self._next_packet  # desynchronize flows that started together
        else:
            self._cycle += 1

    def _apply(self) -> None:
        under_way = self._bandwidth * (self._rtt + _TURN_SECONDS)
        least = _WINDOW_DATAGRAMS_MIN * self.datagram
        if self._mode is _Mode.STARTUP:
            self._rate = max(self._rate, _STARTUP_GAIN * self._bandwidth)
            target = max(self.congestion_window, int(_STARTUP_GAIN * under_way))
        elif self._mode is _Mode.DRAIN:
            self._rate = _DRAIN_GAIN * self._bandwidth
            target = int(_WINDOW_GAIN * under_way)
        elif self._mode is _Mode.PROBE_RTT:
            self._rate = self._bandwidth
            target = int(under_way / 2)
        else:
            self._rate = _CYCLE[self._cycle % len(_CYCLE)] * self._bandwidth
            target = int(_WINDOW_GAIN * under_way)
        self.congestion_window = max(target, least)

    # aioquic's pacer interface.

    def next_send_time(self, now: float) -> float | None:
        """Return when the next packet may be sent, or None for now."""
        if not self._rate:
            return None
        if now < self._resumes_at:
            return self._resumes_at
        burst = max(self._rate * _BURST_SECONDS, _BURST_DATAGRAMS_MIN * self.datagram)
        if now > self._filled_at:
            gained = (now - self._filled_at) * self._rate
            most = max(burst, self._rate * _LATE_SECONDS) if self._held else burst
            self._allowance = min(self._allowance + gained, most)
            self._filled_at = now
            self._held = False
        if self._allowance > self._building:
            return None
        # Wait for half a burst, so that several packets go out in one write.
        self._held = True
        self._resumes_at = now + (burst / 2 - self._allowance) / self._rate
        return self._resumes_at

    def update_after_send(self, now: float) -> None:
        """Reserve a full datagram for a built packet, whose size is known only when sent."""
        self._building += self.datagram

    def update_rate(self, congestion_window: int, smoothed_rtt: float) -> None:
        """Do nothing: the rate comes from measurements, not from the window."""


register_congestion_control(NAME, Bbr)
