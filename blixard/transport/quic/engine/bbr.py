"""BBR-style congestion control, based on the delivery rate rather than on loss. Does no I/O.

Cubic and Reno treat each loss as a full queue. On a 20 ms path with 1% loss they reach a thirtieth
of the path's capacity. This controller measures the delivery rate once per round trip, paces at the
best rate of the recent rounds, and keeps about two round trips of data in flight. It follows
Cardwell et al., "BBR: Congestion-Based Congestion Control" (2016), and uses none of their code.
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
_GAIN_CYCLE = (1.25, 0.75, 1.0, 1.0, 1.0, 1.0, 1.0, 1.0)
"""Pacing gains: periodically probe for more bandwidth, then drain the resulting queue."""

_WINDOW_GAIN = 2.0
_ROUNDS_KEPT = len(_GAIN_CYCLE) + 2
_STARTUP_GROWTH, _ROUNDS_WITHOUT_GROWTH = 1.25, 3
_LOSS_MAX = 0.2
"""Above this loss rate, the bandwidth samples of earlier rounds are discarded."""

_LOOP_DELAY_SECONDS = 0.005
"""How long the event loop may be busy with other work, during which no ACK is processed."""

_MIN_RTT_WINDOW_SECONDS = 10.0
"""How long the minimum RTT is valid before it is measured again with an empty queue."""

_WINDOW_DATAGRAMS_MIN = 4
_BURST_SECONDS = 0.002
"""The duration of one burst. Event loop timers have a resolution of one millisecond."""

_BURST_DATAGRAMS_MIN = 10
_CATCH_UP_SECONDS = 0.01
"""If a timer fires late, the pacer sends extra data to make up for at most this much delay."""

_PAUSE_SECONDS_MAX = 0.25
"""The longest pause of the pacer.

One round with heavy loss or a stalled process can cut the bandwidth estimate to a few packets per
second. A pause also holds back keepalive pings, so a long pause would end the connection with an
idle timeout. The congestion window still limits the sender on a path that is really that slow.
"""


class _Mode(Enum):
    STARTUP = 0
    DRAIN = 1
    PROBE_BANDWIDTH = 2
    PROBE_RTT = 3


class Bbr(QuicCongestionControl):
    """The congestion controller and pacer of one connection."""

    def __init__(self, *, max_datagram_size: int) -> None:
        super().__init__(max_datagram_size=max_datagram_size)
        self.datagram_size = max_datagram_size
        self._mode = _Mode.STARTUP
        self._bandwidth = 0.0
        self._samples: deque[float] = deque(maxlen=_ROUNDS_KEPT)
        self._min_rtt = 0.0
        self._min_rtt_at = 0.0
        self._previous_best = 0.0
        self._rounds_without_growth = 0
        self._cycle_index = 0
        # The current round (one round trip). The round ends with the ACK of a packet that was sent
        # after the round began.
        self._round_started_at = 0.0
        self._round_end_packet = 0
        self._next_packet = 0
        self._delivered = 0
        self._lost = 0
        self._app_limited = False
        # The pacer. `_pacing_budget` bytes may be sent now. `_pacing_limited` is true while data is
        # waiting for the budget to grow.
        self._pacing_limited = False
        self._pacing_rate = 0.0
        self._pacing_budget = 0.0
        self._reserved_bytes = 0
        self._budget_updated_at = 0.0
        self._resumes_at = 0.0
        self.large_datagram_losses = 0
        """How often large datagrams were lost since the last ACK of a large datagram.

        A datagram is large if it exceeds QUIC's minimum size. MTU probes, which exceed
        `datagram_size`, are not counted.
        """

    def on_batch_built(self, *, app_limited: bool) -> None:
        """Release the pacing budget that `update_after_send` reserved for a batch of packets.

        :param app_limited: whether the sender ran out of data. If so, this round's delivery rate
            may be below the path's capacity.
        """
        self._reserved_bytes = 0
        self._app_limited = self._app_limited or app_limited

    # aioquic's congestion controller interface.

    def on_packet_sent(self, *, packet: QuicSentPacket) -> None:
        """Count a sent packet as in flight and charge it to the pacing budget."""
        self.bytes_in_flight += packet.sent_bytes
        self._next_packet = packet.packet_number + 1
        self._pacing_budget -= packet.sent_bytes

    def on_packet_acked(self, *, now: float, packet: QuicSentPacket) -> None:
        """Count a packet as delivered, and end the round if the packet completes it."""
        self.bytes_in_flight -= packet.sent_bytes
        self._delivered += packet.sent_bytes
        if packet.sent_bytes > SMALLEST_MAX_DATAGRAM_SIZE:
            self.large_datagram_losses = 0
        if packet.packet_number >= self._round_end_packet:
            elapsed = now - self._round_started_at
            if self._min_rtt and elapsed >= max(self._min_rtt, _LOOP_DELAY_SECONDS):
                self._end_round(now, elapsed)

    def on_packets_expired(self, *, packets: Iterable[QuicSentPacket]) -> None:
        """Stop counting the packets as in flight."""
        for packet in packets:
            self.bytes_in_flight -= packet.sent_bytes

    def on_packets_lost(self, *, now: float, packets: Iterable[QuicSentPacket]) -> None:
        """Count the packets as lost."""
        lost_large = False
        for packet in packets:
            self.bytes_in_flight -= packet.sent_bytes
            self._lost += packet.sent_bytes
            lost_large = (
                lost_large or SMALLEST_MAX_DATAGRAM_SIZE < packet.sent_bytes <= self.datagram_size
            )
        self.large_datagram_losses += lost_large

    def on_persistent_congestion(self) -> None:
        """Return to startup mode, because nothing was delivered for a long time."""
        self._samples.clear()
        self._mode = _Mode.STARTUP
        self._previous_best = self._bandwidth = 0.0
        self.congestion_window = _WINDOW_DATAGRAMS_MIN * self.datagram_size

    def on_rtt_measurement(self, *, now: float, rtt: float) -> None:
        """Update the minimum round-trip time. The first sample also starts the first round."""
        if not self._min_rtt:
            self._round_started_at = now
            self._round_end_packet = self._next_packet
            self._delivered = self._lost = 0
            self._pacing_rate = (
                _STARTUP_GAIN * self.congestion_window / max(rtt, _LOOP_DELAY_SECONDS)
            )
        if not self._min_rtt or rtt <= self._min_rtt:
            self._min_rtt, self._min_rtt_at = rtt, now

    # Rounds.

    def _end_round(self, now: float, elapsed: float) -> None:
        sample = self._delivered / elapsed
        if self._lost > _LOSS_MAX * (self._lost + self._delivered):
            self._samples.clear()
        if not self._app_limited or sample > self._bandwidth:
            self._samples.append(sample)
            self._bandwidth = max(self._samples)
        self._change_mode(now)
        self._round_started_at = now
        self._round_end_packet = self._next_packet
        self._delivered = self._lost = 0
        self._app_limited = False
        self._update_window_and_rate()

    def _change_mode(self, now: float) -> None:
        if self._mode is _Mode.STARTUP:
            if self._bandwidth >= self._previous_best * _STARTUP_GROWTH:
                self._previous_best, self._rounds_without_growth = self._bandwidth, 0
            elif not self._app_limited:
                self._rounds_without_growth += 1
            if self._rounds_without_growth >= _ROUNDS_WITHOUT_GROWTH:
                self._mode = _Mode.DRAIN
        elif self._mode is _Mode.PROBE_RTT:
            self._mode = _Mode.PROBE_BANDWIDTH
        elif now - self._min_rtt_at > _MIN_RTT_WINDOW_SECONDS:
            # With little data in flight, the next samples show the path's true RTT.
            self._mode = _Mode.PROBE_RTT
            self._min_rtt_at = now
            self._min_rtt *= _STARTUP_GROWTH
        elif self._mode is _Mode.DRAIN:
            if self.bytes_in_flight <= self._bandwidth * (self._min_rtt + _LOOP_DELAY_SECONDS):
                self._mode = _Mode.PROBE_BANDWIDTH
                self._cycle_index = self._next_packet  # desynchronize flows that started together
        else:
            self._cycle_index += 1

    def _update_window_and_rate(self) -> None:
        bandwidth_delay = self._bandwidth * (self._min_rtt + _LOOP_DELAY_SECONDS)
        window_min = _WINDOW_DATAGRAMS_MIN * self.datagram_size
        if self._mode is _Mode.STARTUP:
            self._pacing_rate = max(self._pacing_rate, _STARTUP_GAIN * self._bandwidth)
            target = max(self.congestion_window, int(_STARTUP_GAIN * bandwidth_delay))
        elif self._mode is _Mode.DRAIN:
            self._pacing_rate = _DRAIN_GAIN * self._bandwidth
            target = int(_WINDOW_GAIN * bandwidth_delay)
        elif self._mode is _Mode.PROBE_RTT:
            self._pacing_rate = self._bandwidth
            target = int(bandwidth_delay / 2)
        else:
            self._pacing_rate = _GAIN_CYCLE[self._cycle_index % len(_GAIN_CYCLE)] * self._bandwidth
            target = int(_WINDOW_GAIN * bandwidth_delay)
        self.congestion_window = max(target, window_min)

    # aioquic's pacer interface.

    def next_send_time(self, now: float) -> float | None:
        """Return when the next packet may be sent, or None if it may be sent now."""
        if not self._pacing_rate:
            return None
        if now < self._resumes_at:
            return self._resumes_at
        burst = max(self._pacing_rate * _BURST_SECONDS, _BURST_DATAGRAMS_MIN * self.datagram_size)
        if now > self._budget_updated_at:
            gained = (now - self._budget_updated_at) * self._pacing_rate
            budget_max = (
                max(burst, self._pacing_rate * _CATCH_UP_SECONDS) if self._pacing_limited else burst
            )
            self._pacing_budget = min(self._pacing_budget + gained, budget_max)
            self._budget_updated_at = now
            self._pacing_limited = False
        if self._pacing_budget > self._reserved_bytes:
            return None
        # Wait for half a burst, so that several packets go out in one write.
        self._pacing_limited = True
        budget_min = burst / 2 - _PAUSE_SECONDS_MAX * self._pacing_rate
        self._pacing_budget = max(self._pacing_budget, budget_min)
        self._resumes_at = now + (burst / 2 - self._pacing_budget) / self._pacing_rate
        return self._resumes_at

    def update_after_send(self, now: float) -> None:
        """Reserve pacing budget for a packet that was just built.

        A full datagram is reserved, because the packet's real size is known only when it is sent.
        """
        self._reserved_bytes += self.datagram_size

    def update_rate(self, congestion_window: int, smoothed_rtt: float) -> None:
        """Do nothing: the rate comes from measurements, not from the window."""


register_congestion_control(NAME, Bbr)
