"""Decides which clients may use the relay and read its metrics. No I/O."""

from __future__ import annotations

import hmac

import msgspec


class Access(msgspec.Struct, frozen=True, kw_only=True):
    """A client is admitted if its peer ID (public key) is listed, or if it has one of the tokens.

    The default admits nobody. ``repr`` omits the tokens.
    """

    peer_ids: frozenset[str] = frozenset()
    tokens: tuple[str, ...] = ()
    metrics_tokens: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return f"Access({len(self.peer_ids)} peer IDs, {len(self.tokens)} tokens)"

    def admits(self, peer_id: str, token: str) -> bool:
        """Return whether a client that has authenticated as `peer_id` may use the relay."""
        return peer_id in self.peer_ids or _is_among(token, self.tokens)

    def admits_to_metrics(self, token: str) -> bool:
        """Return whether the token may read the metrics."""
        return _is_among(token, self.metrics_tokens)


def _is_among(token: str, valid: tuple[str, ...]) -> bool:
    given = token.encode(errors="replace")
    return bool(token) and any(hmac.compare_digest(given, each.encode()) for each in valid)
