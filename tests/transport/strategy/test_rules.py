"""Which transports the settings select for a call, and which calls are retried."""

from __future__ import annotations

from itertools import permutations
from typing import get_args, get_type_hints

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.config import settings
from blixard.model.transport import (
    CircuitState,
    RaftTransport,
    ServiceGroup,
    TransportKind,
    TransportMode,
)
from blixard.schema.methods import METHODS, Effect, method
from blixard.transport.strategy.rules import (
    Rules,
    TransportOrder,
    enabled_transports,
    healthy_first,
    is_retryable,
    raft_transports,
    transports_for,
)

GRPC, IROH = TransportKind.GRPC, TransportKind.IROH
IMAGES, VMS = ServiceGroup.VM_IMAGES, ServiceGroup.VM_OPS
RULES = st.builds(
    Rules,
    mode=st.sampled_from(TransportMode),
    prefer_iroh_for=st.frozensets(st.sampled_from(ServiceGroup)),
    raft_transport=st.sampled_from(RaftTransport),
    fallback_to_grpc=st.booleans(),
)
OFFERS = st.sets(st.sampled_from(TransportKind))


def test_every_group_has_a_method() -> None:
    assert {row.group for row in METHODS} == set(ServiceGroup)


@pytest.mark.parametrize(
    ("key", "group"),
    [
        ("ClusterService/HealthCheck", "health"),
        ("ClusterService/GetClusterStatus", "status"),
        ("AuditService/ListAuditEvents", "monitoring"),
        ("VmService/StartVm", "vm_ops"),
        ("VmImageService/ExportVmImage", "vm_images"),
        ("VmService/CreateVm", "scheduling"),
        ("VmService/ExportVm", "migration"),
        ("MemberService/SetMemberRole", "raft"),
    ],
)
def test_methods_belong_to_the_expected_groups(key: str, group: str) -> None:
    assert method(*key.split("/")).group == group


def test_enum_values_match_the_configuration() -> None:
    strategy, transport = get_type_hints(settings.Strategy), get_type_hints(settings.Transport)
    assert get_args(settings.ServiceGroup) == tuple(ServiceGroup)
    assert get_args(strategy["raft_transport"]) == tuple(RaftTransport)
    assert get_args(transport["mode"]) == tuple(TransportMode)


@pytest.mark.parametrize(
    ("mode", "preferred", "fallback", "expected"),
    [
        ("grpc", {IMAGES}, True, (GRPC,)),
        ("iroh", set(), True, (IROH,)),
        ("dual", {IMAGES}, True, (IROH, GRPC)),
        ("dual", {IMAGES}, False, (IROH,)),
        ("dual", {VMS}, True, (GRPC, IROH)),
        ("dual", {VMS}, False, (GRPC, IROH)),
    ],
)
def test_transport_order_for_images(
    mode: str, preferred: set[ServiceGroup], fallback: bool, expected: TransportOrder
) -> None:
    rules = Rules(
        mode=TransportMode(mode), prefer_iroh_for=frozenset(preferred), fallback_to_grpc=fallback
    )
    assert transports_for(rules, IMAGES, TransportKind) == expected


@pytest.mark.parametrize("fallback", [True, False])
def test_a_node_without_quic_is_reached_over_grpc(fallback: bool) -> None:
    rules = Rules(
        mode=TransportMode.DUAL, prefer_iroh_for=frozenset({IMAGES}), fallback_to_grpc=fallback
    )
    assert transports_for(rules, IMAGES, {GRPC}) == (GRPC,)


@pytest.mark.parametrize(
    ("raft", "adapted", "fallback", "expected"),
    [
        ("always_grpc", IROH, True, (GRPC,)),
        ("always_iroh", GRPC, True, (IROH, GRPC)),
        ("always_iroh", GRPC, False, (IROH, GRPC)),
        ("adaptive", GRPC, True, (GRPC, IROH)),
        ("adaptive", IROH, True, (IROH, GRPC)),
    ],
)
def test_transport_order_for_raft(
    raft: str, adapted: TransportKind, fallback: bool, expected: TransportOrder
) -> None:
    rules = Rules(
        mode=TransportMode.DUAL,
        raft_transport=RaftTransport(raft),
        fallback_to_grpc=fallback,
        prefer_iroh_for=frozenset({ServiceGroup.RAFT}),
    )
    assert raft_transports(rules, adapted, TransportKind) == expected


@given(RULES, st.sampled_from(ServiceGroup), OFFERS, st.sampled_from(TransportKind))
def test_selected_transports_are_enabled_and_offered(
    rules: Rules, group: ServiceGroup, offered: set[TransportKind], adapted: TransportKind
) -> None:
    possible = set(enabled_transports(rules.mode)) & offered
    found = transports_for(rules, group, offered)
    assert len(set(found)) == len(found)
    assert set(found) <= possible
    assert bool(found) == bool(possible)
    # Raft can use gRPC in every mode.
    assert GRPC in raft_transports(rules, adapted, offered)
    assert set(raft_transports(rules, adapted, offered)) <= possible | {GRPC}


@given(
    st.sampled_from(tuple(permutations(TransportKind))),
    st.fixed_dictionaries({kind: st.sampled_from(CircuitState) for kind in TransportKind}),
)
def test_healthy_transports_come_first_and_none_is_dropped(
    preferred: TransportOrder, states: dict[TransportKind, CircuitState]
) -> None:
    found = healthy_first(preferred, states)
    healthy = [states[kind] is CircuitState.CLOSED for kind in found]
    assert sorted(found) == sorted(preferred)
    assert healthy == sorted(healthy, reverse=True)
    assert found == preferred or len(set(healthy)) == 2


@pytest.mark.parametrize(
    ("effect", "request_id", "streamed", "retryable"),
    [
        (Effect.READ, "", False, True),
        (Effect.REPLICATED, "id", False, True),
        (Effect.REPLICATED, "", False, False),
        (Effect.LOCAL, "id", False, False),
        (Effect.READ, "", True, False),
        (Effect.REPLICATED, "id", True, False),
    ],
)
def test_only_idempotent_calls_without_streamed_input_are_retryable(
    effect: Effect, request_id: str, streamed: bool, retryable: bool
) -> None:
    assert is_retryable(effect, request_id=request_id, streamed=streamed) is retryable
