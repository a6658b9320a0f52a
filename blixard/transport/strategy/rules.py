"""Decides which transports a call tries, and whether a failed call may be retried."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from blixard.model.transport import (
    CircuitState,
    RaftTransport,
    ServiceGroup,
    TransportKind,
    TransportMode,
)
from blixard.schema.methods import Effect

Ways = tuple[TransportKind, ...]
"""Transports in the order in which they are tried."""

_GRPC, _IROH = TransportKind.GRPC, TransportKind.IROH


@dataclass(frozen=True, kw_only=True)
class Rules:
    """The operator's settings ``transport.mode`` and ``transport.strategy``."""

    mode: TransportMode = TransportMode.GRPC
    prefer_iroh_for: frozenset[ServiceGroup] = frozenset()
    raft_transport: RaftTransport = RaftTransport.ALWAYS_GRPC
    fallback_to_grpc: bool = True


def started(mode: TransportMode) -> Ways:
    """Return the transports that connect nodes in `mode`."""
    return (_GRPC, _IROH) if mode is TransportMode.DUAL else (TransportKind(mode.value),)


def ways(rules: Rules, group: ServiceGroup, offered: Collection[TransportKind]) -> Ways:
    """Return the transports for a call of `group`, best first, among those `offered`.

    A node without QUIC is called over gRPC regardless of `fallback_to_grpc`. That setting applies
    only when QUIC is offered but fails.
    """
    both = _offered(rules, offered)
    if len(both) < len(TransportKind):
        return both
    return _preferring(rules, _IROH if group in rules.prefer_iroh_for else _GRPC)


def raft_ways(rules: Rules, adapted: TransportKind, offered: Collection[TransportKind]) -> Ways:
    """Return the transports for Raft messages, best first.

    gRPC is available to Raft in every mode, and is the fallback regardless of `fallback_to_grpc`. A
    node must reach the others before it can serve anything, and is down without consensus.

    :param adapted: the choice of `blixard.transport.strategy.adaptive`.
    """
    if _IROH not in _offered(rules, offered) or rules.raft_transport is RaftTransport.ALWAYS_GRPC:
        return (_GRPC,)
    iroh_first = rules.raft_transport is RaftTransport.ALWAYS_IROH or adapted is _IROH
    return (_IROH, _GRPC) if iroh_first else (_GRPC, _IROH)


def _offered(rules: Rules, offered: Collection[TransportKind]) -> Ways:
    return tuple(way for way in started(rules.mode) if way in offered)


def _preferring(rules: Rules, first: TransportKind) -> Ways:
    if first is _GRPC:
        return (_GRPC, _IROH)
    return (_IROH, _GRPC) if rules.fallback_to_grpc else (_IROH,)


def sound_first(ways: Ways, states: Mapping[TransportKind, CircuitState]) -> Ways:
    """Return `ways` with working transports before failed transports.

    No transport is dropped, so a call is never refused without an attempt.
    """
    return tuple(sorted(ways, key=lambda way: states[way] is not CircuitState.CLOSED))


def repeatable(effect: Effect, *, request_id: str, streamed: bool) -> bool:
    """Return whether a call that may have started can be retried on another transport.

    :param streamed: whether items were already delivered to the caller or consumed from the caller.
        Neither can be undone.
    """
    if streamed:
        return False
    return effect is Effect.READ or (effect is Effect.REPLICATED and bool(request_id))
