"""Decides which transports a call tries, and whether a failed call may be retried.

Settings and enums call the QUIC transport ``iroh``.
"""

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

TransportOrder = tuple[TransportKind, ...]
"""Transports in the order in which they are tried."""

_GRPC, _IROH = TransportKind.GRPC, TransportKind.IROH


@dataclass(frozen=True, kw_only=True)
class Rules:
    """The operator's settings ``transport.mode`` and ``transport.strategy``.

    `relayed` is set separately for each remote node. The value is true if this node or the remote
    node has a relay, a server that forwards packets between nodes behind NAT. QUIC is then
    available in every mode, because gRPC may be unable to reach the remote node.
    """

    mode: TransportMode = TransportMode.GRPC
    prefer_iroh_for: frozenset[ServiceGroup] = frozenset()
    raft_transport: RaftTransport = RaftTransport.ALWAYS_GRPC
    fallback_to_grpc: bool = True
    relayed: bool = False


def enabled_transports(mode: TransportMode) -> TransportOrder:
    """Return the transports that connect nodes in `mode`."""
    return (_GRPC, _IROH) if mode is TransportMode.DUAL else (TransportKind(mode.value),)


def transports_for(
    rules: Rules, group: ServiceGroup, available: Collection[TransportKind]
) -> TransportOrder:
    """Return the transports for a call of `group`, best first, among those `available`.

    A node without QUIC is called over gRPC regardless of `fallback_to_grpc`. That setting applies
    only when QUIC is offered but fails.
    """
    if rules.relayed and rules.mode is TransportMode.GRPC:
        return (_GRPC, _IROH)
    usable = _usable(rules, available)
    if len(usable) < len(TransportKind):
        return usable
    return _with_fallback(rules, _IROH if group in rules.prefer_iroh_for else _GRPC)


def raft_transports(
    rules: Rules, adaptive_choice: TransportKind, available: Collection[TransportKind]
) -> TransportOrder:
    """Return the transports for Raft messages, best first.

    gRPC is available to Raft in every mode, and is the fallback regardless of `fallback_to_grpc`.
    Without this fallback, a QUIC failure would cut the node off from consensus, and the node could
    serve no requests.

    :param adaptive_choice: the choice of `blixard.transport.strategy.adaptive`.
    """
    if _IROH not in _usable(rules, available) or rules.raft_transport is RaftTransport.ALWAYS_GRPC:
        return (_GRPC, _IROH) if rules.relayed else (_GRPC,)
    iroh_first = rules.raft_transport is RaftTransport.ALWAYS_IROH or adaptive_choice is _IROH
    return (_IROH, _GRPC) if iroh_first else (_GRPC, _IROH)


def _usable(rules: Rules, available: Collection[TransportKind]) -> TransportOrder:
    return tuple(kind for kind in enabled_transports(rules.mode) if kind in available)


def _with_fallback(rules: Rules, first: TransportKind) -> TransportOrder:
    if first is _GRPC:
        return (_GRPC, _IROH)
    return (_IROH, _GRPC) if rules.fallback_to_grpc else (_IROH,)


def healthy_first(
    transports: TransportOrder, states: Mapping[TransportKind, CircuitState]
) -> TransportOrder:
    """Return `transports` with working transports before failed transports.

    No transport is dropped, so a call is never refused without an attempt.
    """
    return tuple(sorted(transports, key=lambda way: states[way] is not CircuitState.CLOSED))


def is_retryable(effect: Effect, *, request_id: str, streamed: bool) -> bool:
    """Return whether a call that may have started can be retried on another transport.

    :param streamed: whether items were already delivered to the caller or consumed from the caller.
        Neither can be undone.
    """
    if streamed:
        return False
    return effect is Effect.READ or (effect is Effect.REPLICATED and bool(request_id))
