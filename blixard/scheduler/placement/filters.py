"""Chooses the best node that can take a VM. Pure.

New VMs, single migrations and multi-VM plans all use the same choice.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Generic, NamedTuple, TypeVar

from msgspec.structs import replace

from blixard.model.command import PLACEMENT_LEVEL
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.placement import NodeVerdict, PlacementSpec, Verdict
from blixard.model.record import VmRecord
from blixard.scheduler.placement.scores import described, ranked
from blixard.state.cluster import ClusterState
from blixard.state.liveness import why_unknown
from blixard.state.placement import affinity, capacity
from blixard.state.placement.cordons import why_cordoned

T = TypeVar("T")

_ANYWHERE = PlacementSpec()
FORBIDDEN = "a policy forbids the VM on this node"
REFUSALS_SHOWN = 10
"""Number of nodes with reasons in an error message. A dry run lists more."""
EXPLAINED = 100
"""Maximum number of nodes to explain: nobody reads more, and other requests have to wait."""


class Objection(NamedTuple):
    """A reason not to place a VM on a node. Force overrides it unless it is `grave`.

    `field` is the request field that the objection concerns.
    """

    reason: str
    field: str
    grave: bool = True


STAYS = "the VM stays on its current node until it is migrated"
"""Warning suffix for a VM that violates its placement rules."""
ROOM = "spec.memory_mib"
"""The field of an objection about insufficient capacity."""


@dataclass(frozen=True)
class Choice(Generic[T]):
    """The result of `choose`.

    `node` is the best node that can take the VM, and `found` is the result of `judge` for it; ''
    and None if no node can. `others` are further suitable nodes, best first, and `refusals` has the
    error of each unsuitable node. Both cover only the nodes that were evaluated.
    """

    node: str = ""
    found: T | None = None
    refusals: Mapping[str, BlixardError] = field(default_factory=dict)
    others: Sequence[str] = ()


def choose(
    state: ClusterState,
    vm: VmRecord,
    judge: Callable[[str], T],
    *,
    asked: str = "",
    barred: Collection[str] = (),
    going: Collection[str] = (),
    every: bool = False,
) -> Choice[T]:
    """Choose a node for a new or existing VM; never the VM's current node.

    :param judge: plans the VM on a node, and raises BlixardError if the node is unsuitable.
    :param asked: the node that wins a tie.
    :param barred: nodes that policies forbid to the caller, or a map from excluded node to reason.
    :param going: UUIDs of VMs that migrate with this VM and so do not tie it to a node.
    :param every: also evaluate nodes after the best, up to `EXPLAINED` in total.
    :raises BlixardError: INVALID_ARGUMENT for errors that would apply on every node.
    """
    refusals: dict[str, BlixardError] = {}
    others: list[str] = []
    best = Choice[T](refusals=refusals)
    for node in ranked(state, vm, asked=asked, going=going):
        try:
            if node in barred:
                why = barred[node] if isinstance(barred, Mapping) else FORBIDDEN
                raise BlixardError(Code.PERMISSION_DENIED, why, field="on_node")
            found = judge(node)
        except BlixardError as error:
            if error.code is Code.INVALID_ARGUMENT:
                raise
            refusals[node] = error
            continue
        if best.node:
            others.append(node)
        else:
            best = Choice(node, found, refusals, others)
        if not every or len(refusals) + len(others) >= EXPLAINED:
            break
    return best


def verdicts(state: ClusterState, vm: VmRecord, choice: Choice[T]) -> tuple[NodeVerdict, ...]:
    """Return a verdict per node: first the chosen node, then suitable, then refused nodes."""
    found = [NodeVerdict(node=choice.node, verdict=Verdict.CHOSEN)]
    found += [NodeVerdict(node=node) for node in choice.others]
    return (
        *(replace(verdict, reason=described(state, vm, verdict.node)) for verdict in found),
        *(
            NodeVerdict(node=node, verdict=Verdict.REFUSED, reason=error.message)
            for node, error in choice.refusals.items()
        ),
    )


def objections(
    state: ClusterState, vm: VmRecord, node: str, going: Collection[str] = ()
) -> Iterator[Objection]:
    """Yield the objections to a node that apply to both new and migrating VMs.

    Insufficient capacity is grave only if the operator has configured capacity limits.
    """
    for why in (why_cordoned(state, node), why_unknown(state, node)):
        if why:
            yield Objection(why, "on_node")
    if why := why_not_labelled(state, vm, node):
        yield Objection(why, "spec.placement.node_labels", grave=False)
    if why := affinity.why_not_at(state, vm, node, going):
        yield Objection(why, "spec.placement", grave=False)
    if why := capacity.why_no_room(state, node, vm):
        enforced = state.level >= PLACEMENT_LEVEL and state.placement_rules.enforced
        yield Objection(why, ROOM, grave=enforced)


def check_new(
    state: ClusterState, vm: VmRecord, node: str, *, clone: bool = False
) -> tuple[str, ...]:
    """Check a new VM against a node, and return the warnings.

    :param clone: a clone must start on its source's node, so placement rules only warn.
    :raises BlixardError: if the node cannot take the VM.
    """
    warnings = []
    for reason, about, grave in objections(state, vm, node):
        if about == ROOM:
            if grave:
                raise BlixardError(
                    Code.RESOURCE_EXHAUSTED, reason, field=about, reason=Reason.NODE_FULL
                )
        elif grave or not clone:
            raise BlixardError(Code.FAILED_PRECONDITION, reason, field=about)
        else:
            warnings.append(f"{reason}: {STAYS}")
    return tuple(warnings)


def why_not_labelled(state: ClusterState, vm: VmRecord, node: str) -> str:
    """Describe the labels that the VM requires and the node lacks; '' if there are none."""
    labels = state.nodes[node].labels
    lacking = [
        f"{key}={value}" + (f" (the node has {key}={labels[key]})" if key in labels else "")
        for key, value in sorted(vm.spec.placement.node_labels.items())
        if labels.get(key) != value
    ]
    return f"node {node} lacks the label {', '.join(lacking)}" if lacking else ""


def why_elsewhere(state: ClusterState, vm: VmRecord) -> str:
    """Describe the placement rule that a VM violates on its current node; '' if there is none.

    A violation does not trigger a migration.
    """
    if vm.spec.placement == _ANYWHERE:
        return ""
    return why_not_labelled(state, vm, vm.node) or affinity.why_not_at(state, vm, vm.node)


def nowhere(
    state: ClusterState,
    vm: VmRecord,
    refusals: Mapping[str, BlixardError],
    *,
    field: str,
    going: Collection[str] = (),
) -> BlixardError:
    """Combine the nodes' refusals into the error for a VM that no node can take.

    :param field: the field to report if the refusals name different fields.
    """
    if why := affinity.why_nowhere(state, vm, going):
        return BlixardError(Code.FAILED_PRECONDITION, why, field="spec.placement")
    errors = list(refusals.values())
    if len({(error.message, error.field) for error in errors}) == 1:
        return errors[0]
    codes, fields = {error.code for error in errors}, {error.field for error in errors}
    reasons = {error.reason for error in errors}
    shown = [
        f"{node}: {error.message if len(fields) == 1 else error}"
        for node, error in list(refusals.items())[:REFUSALS_SHOWN]
    ]
    if more := len(refusals) - len(shown):
        shown.append(f"and {more} more nodes were rejected")
    return BlixardError(
        codes.pop() if len(codes) == 1 else Code.FAILED_PRECONDITION,
        f"no {'other ' if vm.node else ''}node can take VM {vm.name}"
        + (f": {'; '.join(shown)}" if shown else ""),
        field=fields.pop() if len(fields) == 1 else field,
        reason=reasons.pop() if len(reasons) == 1 else "",
    )
