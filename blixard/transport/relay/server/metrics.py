"""The relay's Prometheus metrics. No label has a value that a client can choose."""

from __future__ import annotations

from prometheus_client import CollectorRegistry, Counter, Gauge, ProcessCollector


class RelayMetrics:
    """The metrics of one relay, in a registry of their own."""

    def __init__(self) -> None:
        self.registry = CollectorRegistry()
        ProcessCollector(registry=self.registry)
        self.connections = self._gauge("connections", "Authenticated connections.")
        self.queued_bytes = self._gauge("queued_bytes", "Bytes that wait for their receivers.")
        self.certificate_expiry = self._gauge(
            "certificate_expiry_timestamp_seconds", "When the relay's certificate expires."
        )
        self.files_valid = self._gauge(
            "files_valid", "1 if the latest reload of the certificate and access files succeeded."
        )
        self.accepted = self._counter("accepted_connections", "Connections that authenticated.")
        self.refused = self._counter(
            "refused_connections",
            "Refused connections, by reason: not_authorized (neither the client's public key nor "
            "its token is listed), bad_signature (the client did not prove that it holds its "
            "key), too_many_connections, too_many_handshakes (too many unauthenticated "
            "connections), handshake_timeout, protocol_error, or shutdown (the relay is "
            "stopping).",
            "reason",
        )
        self.closed = self._counter(
            "closed_connections",
            "Authenticated connections that ended, by reason: disconnected (by the client or the "
            "network), ping_timeout, protocol_error, replaced (by a newer connection with the "
            "same key), revoked (the client's access was removed), or shutdown (the relay is "
            "stopping).",
            "reason",
        )
        self.forwarded_frames = self._counter("forwarded_frames", "Frames queued for a receiver.")
        self.forwarded_bytes = self._counter("forwarded_bytes", "Bytes queued for a receiver.")
        self.dropped_frames = self._counter(
            "dropped_frames",
            "Undelivered frames, by reason: queue_full (the receiver reads too slowly) or "
            "unknown_peer (the receiver is not connected).",
            "reason",
        )
        self.throttled_seconds = self._counter(
            "throttled_seconds", "Time for which clients were paused by the rate limit."
        )
        self.discoveries = self._counter(
            "address_discoveries", "Completed address discovery handshakes."
        )

    def _gauge(self, name: str, text: str) -> Gauge:
        return Gauge(f"blixard_relay_{name}", text, registry=self.registry)

    def _counter(self, name: str, text: str, *labels: str) -> Counter:
        return Counter(f"blixard_relay_{name}", text, labels, registry=self.registry)
