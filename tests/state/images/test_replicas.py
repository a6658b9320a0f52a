"""Image replicas: where they are placed, and that a required replica is never removed."""

from __future__ import annotations

import re

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.image import ImageRules, Placing
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import LAUNCHES_FORGOTTEN_MS, NodeRecord, Outcome
from blixard.model.vm import Power
from blixard.state import codec
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.images.replicas import matching_selector
from blixard.state.replay_levels import PLACING_LEVEL
from tests.state.test_apply import SHA, WINDOW_MS, image, vm

NODES = ("n1", "n2", "n3")


def tell(state: ClusterState, node: str, body: c.Body, at_ms: int = 1) -> ClusterState:
    """Apply a command that must be accepted, and return the new state."""
    state, outcome = propose(state, node, body, at_ms)
    assert outcome.code is None, outcome
    return state


def propose(
    state: ClusterState, node: str, body: c.Body, at_ms: int = 1
) -> tuple[ClusterState, Outcome]:
    return apply(state, c.Command(level=PLACING_LEVEL, at_ms=at_ms, proposer=node, body=body))


def hold(node: str, manifest: str = "") -> c.HoldImage:
    return c.HoldImage(sha256=SHA, node=node, manifest=manifest)


def drop(node: str, *confirmed: str) -> c.DropReplica:
    return c.DropReplica(sha256=SHA, node=node, confirmed=confirmed)


def place(**after: object) -> c.PlaceImage:
    return c.PlaceImage(name="tiny", version="1", before=Placing(), after=Placing(**after))  # type: ignore[arg-type]


@pytest.fixture
def spread() -> ClusterState:
    """A cluster whose three nodes all have tiny:1."""
    state = tell(ClusterState(), "n1", c.Initialise(cluster_id="c", result_window_ms=WINDOW_MS))
    for name in NODES:
        record = NodeRecord(name=name, memory_mib=1024, labels={"zone": name[-1]})
        state = tell(state, name, c.PutNode(node=record))
    state = tell(state, "n1", c.PutImage(image=image(holders=("n1",))))
    for name in NODES[1:]:
        state = tell(state, name, hold(name))
    return state


def test_last_complete_replica_survives_concurrent_removals(spread: ClusterState) -> None:
    """Each node has confirmed the other two replicas and tries to remove its own."""
    state = tell(spread, "n1", drop("n1", "n2", "n3"))
    state = tell(state, "n2", drop("n2", "n1", "n3"))
    after, outcome = propose(state, "n3", drop("n3", "n1", "n2"))
    assert outcome.code is Code.FAILED_PRECONDITION
    assert after.images["tiny:1"].holders == ("n3",)


def test_unshared_replica_does_not_count_for_other_nodes(spread: ClusterState) -> None:
    record = replace(spread.nodes["n2"], image_sharing=False)
    state = tell(spread, "n2", c.PutNode(node=record))
    state = tell(state, "n3", drop("n3", "n1", "n2"))
    _, outcome = propose(state, "n1", drop("n1", "n2"))
    assert outcome.code is Code.FAILED_PRECONDITION
    tell(state, "n2", drop("n2", "n1"))


@pytest.mark.parametrize(
    ("before", "confirmed", "expected_text"),
    [
        (None, (), "share a replica: none"),
        (c.ReportImage(sha256=SHA, node="n2", damaged=True), ("n2",), "share a replica: none"),
        (place(replicas=2), ("n2",), "needs 2 complete replicas besides the one on n1"),
        (c.SetImageRules(rules=ImageRules(replicas=3)), ("n2", "n3"), "3 complete replicas"),
        (place(pins=("n1",)), ("n2", "n3"), "image tiny:1 is pinned on n1: unpin it first"),
        (place(pins=("zone=1",)), ("n2", "n3"), "is pinned on zone=1"),
        (place(pins=("*",)), ("n2", "n3"), r"is pinned on \*"),
        (c.CreateVm(vm=vm()), ("n2", "n3"), "VM web1 on n1 needs image tiny:1"),
    ],
)
def test_required_replica_cannot_be_removed(
    spread: ClusterState, before: c.Body | None, confirmed: tuple[str, ...], expected_text: str
) -> None:
    if before is not None:
        spread = tell(spread, getattr(before, "node", "n1"), before)
    after, outcome = propose(spread, "n1", drop("n1", *confirmed))
    assert outcome.code is Code.FAILED_PRECONDITION
    assert re.search(expected_text, outcome.message), outcome.message
    assert after.images["tiny:1"].holders == NODES


def test_pins_and_vms_on_other_nodes_do_not_block_removal(spread: ClusterState) -> None:
    state = tell(spread, "n1", place(pins=("n2", "zone=3")))
    state = tell(state, "n2", c.CreateVm(vm=replace(vm(), node="n2")))
    assert tell(state, "n1", drop("n1", "n2")).images["tiny:1"].holders == ("n2", "n3")


def test_node_can_report_only_its_own_replica(spread: ClusterState) -> None:
    for body in (drop("n1", "n2"), hold("n1")):
        assert propose(spread, "n2", body)[1].code is Code.PERMISSION_DENIED


def test_removing_an_absent_replica_changes_nothing(spread: ClusterState) -> None:
    state = tell(spread, "n1", drop("n1", "n2"))
    assert tell(state, "n1", drop("n1")).images == state.images


def test_complete_replica_counts_for_every_alias_and_ends_its_prefetch(
    spread: ClusterState,
) -> None:
    state = tell(spread, "n1", c.PutImage(image=image("2", holders=("n1",))))
    state = tell(state, "n1", place(prefetch=("n2", "zone=9")))
    state = tell(state, "n2", c.ReportImage(sha256=SHA, node="n2", damaged=True))
    state = tell(state, "n2", hold("n2", "ab" * 32))
    first, second = state.images_sorted()
    assert (first.holders, second.holders) == (NODES, ("n1", "n2"))
    assert (first.damaged_on, first.manifest) == ((), "ab" * 32)
    assert (first.placed.prefetch, second.placing) == (("zone=9",), UNSET)


def test_manifest_never_changes(spread: ClusterState) -> None:
    state = tell(spread, "n2", hold("n2", "ab" * 32))
    state = tell(state, "n3", hold("n3", "cd" * 32))
    state = tell(state, "n1", c.PutImage(image=image(holders=("n1",), manifest="ef" * 32)))
    assert state.images["tiny:1"].manifest == "ab" * 32


def test_placement_change_based_on_stale_state_conflicts(spread: ClusterState) -> None:
    state = tell(spread, "n1", place(replicas=2))
    assert propose(state, "n1", place(replicas=3))[1].code is Code.CONFLICT


def test_start_count_is_reset_after_a_long_idle_period(spread: ClusterState) -> None:
    def started(state: ClusterState, number: int, at_ms: int) -> ClusterState:
        new = replace(vm(f"web{number}", f"u{number}"), power=Power.RUNNING, power_generation=1)
        return tell(state, "n1", c.CreateVm(vm=new), at_ms)

    state = started(started(spread, 1, 10), 2, 20)
    assert (state.launches["tiny@n1"].count, state.launches["tiny@n1"].last_ms) == (2, 20)
    state = started(state, 3, 20 + LAUNCHES_FORGOTTEN_MS)
    assert state.launches["tiny@n1"].count == 1
    assert codec.decode(codec.encode(state)) == state


def test_start_count_is_removed_with_the_last_version_of_the_image(spread: ClusterState) -> None:
    on = replace(vm(), power=Power.RUNNING, power_generation=1)
    state = tell(spread, "n1", c.CreateVm(vm=on))
    state = tell(state, "n1", c.PutImage(image=image("2", "cd" * 32, holders=("n1",))))
    for body in (
        c.DeleteVm(uuid="u1", stop_force=True, stop_timeout_seconds=0),
        c.RemoveVm(uuid="u1"),
    ):
        state = tell(state, "n1", body)
    state = tell(state, "n1", c.DropImage(name="tiny", version="1"))
    assert set(state.launches) == {"tiny@n1"}
    assert not tell(state, "n1", c.DropImage(name="tiny", version="2")).launches


def test_selector_matches_nodes_by_name_label_or_wildcard() -> None:
    node = NodeRecord(name="n1", labels={"zone": "a"})
    assert matching_selector(("n2", "zone=a"), node) == "zone=a"
    assert matching_selector(("*",), node) == "*"
    assert matching_selector(("n2", "zone=b", "rack="), node) == ""
