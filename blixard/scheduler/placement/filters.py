"""Chooses the best node that can take a VM. Pure.

The same code chooses the node for a new VM, for a single migration and in a multi-VM plan.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Generic, NamedTuple, TypeVar

from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.ha import HaMode
from blixard.model.placement import NodeVerdict, PlacementSpec, Verdict
from blixard.model.replicated.records import VmRecord
from blixard.scheduler.placement.platform import check_nic_model
from blixard.scheduler.placement.scores import describe_rank, rank_nodes
from blixard.state.activities import node_activities
from blixard.state.activities.kinds import NodeAction
from blixard.state.cluster import ClusterState
from blixard.state.cpus import requirements as cpus
from blixard.state.devices import requirements as devices
from blixard.state.ha.host_failures import unstable_reason
from blixard.state.liveness import unreachable_reason
from blixard.state.nodes.health import unhealthy_reason
from blixard.state.placement import affinity, capacity
from blixard.state.placement.cordons import cordon_message

T = TypeVar("T")

_UNCONSTRAINED = PlacementSpec()
FORBIDDEN_BY_POLICY = "a policy forbids the VM on this node"
REFUSALS_SHOWN = 10
"""Maximum number of rejected nodes that an error message explains. A dry run lists more."""
NODES_EXPLAINED_MAX = 100
"""Maximum number of nodes that are evaluated for `explain`, which blocks other requests."""


class Objection(NamedTuple):
    """A reason not to place a VM on a node. Force overrides it unless `is_hard` is set.

    `field` is the request field that the objection concerns. `error_reason` is a value of `Reason`,
    or ''.
    """

    reason: str
    field: str
    is_hard: bool = True
    error_reason: str = ""


NOT_MIGRATED_NOTE = "the VM stays on its current node until it is migrated"
"""Warning suffix for a VM that violates its placement rules."""
CAPACITY_FIELD = "spec.memory_mib"
"""The field of an objection about insufficient capacity."""


@dataclass(frozen=True)
class NodeChoice(Generic[T]):
    """The result of `choose_node`.

    `node` is the best node that can take the VM, and `result` is the result of `check_node` for
    that node. The two fields are '' and None if no node can take the VM. `alternatives` are further
    suitable nodes, best first, and `refusals` has the error of each unsuitable node. Both cover
    only the nodes that were evaluated.
    """

    node: str = ""
    result: T | None = None
    refusals: Mapping[str, BlixardError] = field(default_factory=dict)
    alternatives: Sequence[str] = ()


def choose_node(
    state: ClusterState,
    vm: VmRecord,
    check_node: Callable[[str], T],
    *,
    preferred_node: str = "",
    excluded_nodes: Collection[str] = (),
    migrating_vms: Collection[str] = (),
    explain: bool = False,
) -> NodeChoice[T]:
    """Choose a node for a new or existing VM; never the VM's current node.

    :param check_node: plans the VM on a node, and raises BlixardError if the node is unsuitable.
    :param preferred_node: the node that wins a tie.
    :param excluded_nodes: the nodes that policies do not allow the caller to use. To exclude nodes
        for other reasons, pass a map from node to reason.
    :param migrating_vms: UUIDs of the VMs that migrate together with this VM. Affinity to these VMs
        does not keep this VM on its node.
    :param explain: keep evaluating nodes after the best node is found, up to `NODES_EXPLAINED_MAX`
        in total.
    :raises BlixardError: INVALID_ARGUMENT for errors that would apply on every node.
    """
    refusals: dict[str, BlixardError] = {}
    others: list[str] = []
    best = NodeChoice[T](refusals=refusals)
    for node in rank_nodes(state, vm, preferred_node=preferred_node, migrating_vms=migrating_vms):
        try:
            if node in excluded_nodes:
                why = (
                    excluded_nodes[node]
                    if isinstance(excluded_nodes, Mapping)
                    else FORBIDDEN_BY_POLICY
                )
                raise BlixardError(Code.PERMISSION_DENIED, why, field="on_node")
            result = check_node(node)
        except BlixardError as error:
            if error.code is Code.INVALID_ARGUMENT:
                raise
            refusals[node] = error
            continue
        if best.node:
            others.append(node)
        else:
            best = NodeChoice(node, result, refusals, others)
        if not explain or len(refusals) + len(others) >= NODES_EXPLAINED_MAX:
            break
    return best


def node_verdicts(
    state: ClusterState, vm: VmRecord, choice: NodeChoice[T]
) -> tuple[NodeVerdict, ...]:
    """Return a verdict per node: first the chosen node, then suitable, then refused nodes."""
    suitable = [NodeVerdict(node=choice.node, verdict=Verdict.CHOSEN)]
    suitable += [NodeVerdict(node=node) for node in choice.alternatives]
    return (
        *(replace(verdict, reason=describe_rank(state, vm, verdict.node)) for verdict in suitable),
        *(
            NodeVerdict(node=node, verdict=Verdict.REFUSED, reason=error.message)
            for node, error in choice.refusals.items()
        ),
    )


def placement_objections(
    state: ClusterState, vm: VmRecord, node: str, migrating_vms: Collection[str] = ()
) -> Iterator[Objection]:
    """Yield the objections to a node that apply to both new and migrating VMs.

    Insufficient capacity is a hard objection only if the operator has configured capacity limits.
    """
    yield from constraint_objections(state, vm, node, migrating_vms)
    if vm.spec.ha is HaMode.RESTART and (why := unstable_reason(state, node)):
        remedy = f"once the host is repaired, run 'blixard node uncordon {node}'"
        yield Objection(f"{why}, and gets no VMs with high availability: {remedy}", "on_node")
    if why := devices.node_blocker(state, vm, node):
        yield Objection(why, devices.FIELD)
    if why := cpus.shortage(state, vm, node):
        yield Objection(why, cpus.FIELD)
    if why := capacity.capacity_blocker(state, node, vm):
        yield Objection(why, CAPACITY_FIELD, is_hard=state.placement_rules.enforced)


def constraint_objections(
    state: ClusterState, vm: VmRecord, node: str, migrating_vms: Collection[str] = ()
) -> Iterator[Objection]:
    """Yield the objections to a node that do not concern its capacity."""
    if cordoned := cordon_message(state, node, vm.name):
        yield Objection(cordoned, "on_node")
    why = (
        unreachable_reason(state, node)
        or unhealthy_reason(state, node)
        or node_activities.blocker(state, node, NodeAction.PLACE_VM, vm.name)
    )
    if why and why != cordoned:
        yield Objection(why, "on_node")
    if why := missing_labels_error(state, vm, node):
        yield Objection(why, "spec.placement.node_labels", is_hard=False)
    if why := affinity.affinity_blocker(state, vm, node, migrating_vms):
        yield Objection(why, "spec.placement", is_hard=False)


def check_new_vm(state: ClusterState, vm: VmRecord, node: str) -> None:
    """Check a new VM against a node.

    :raises BlixardError: if the node cannot take the VM.
    """
    check_nic_model(vm.spec, state.nodes[node])
    for reason, request_field, is_hard, _ in placement_objections(state, vm, node):
        if request_field != CAPACITY_FIELD:
            raise BlixardError(Code.FAILED_PRECONDITION, reason, field=request_field)
        if is_hard:
            raise BlixardError(
                Code.RESOURCE_EXHAUSTED, reason, field=request_field, reason=Reason.NODE_FULL
            )


def missing_labels_error(state: ClusterState, vm: VmRecord, node: str) -> str:
    """Describe the labels that the VM requires and the node lacks; '' if there are none."""
    labels = state.nodes[node].labels
    lacking = [
        f"{key}={value}" + (f" (the node has {key}={labels[key]})" if key in labels else "")
        for key, value in sorted(vm.spec.placement.node_labels.items())
        if labels.get(key) != value
    ]
    return f"node {node} lacks the label {', '.join(lacking)}" if lacking else ""


def placement_violation(state: ClusterState, vm: VmRecord) -> str:
    """Describe the placement rule that a VM violates on its current node; '' if there is none.

    A violation does not trigger a migration.
    """
    if vm.spec.placement == _UNCONSTRAINED or vm.clone_target:
        return ""
    return missing_labels_error(state, vm, vm.node) or affinity.affinity_blocker(state, vm, vm.node)


def no_node_error(
    state: ClusterState,
    vm: VmRecord,
    refusals: Mapping[str, BlixardError],
    *,
    field: str,
    migrating_vms: Collection[str] = (),
) -> BlixardError:
    """Combine the nodes' refusals into the error for a VM that no node can take.

    :param field: the field to report if the refusals name different fields.
    """
    if why := affinity.no_allowed_node_reason(state, vm, migrating_vms):
        return BlixardError(Code.FAILED_PRECONDITION, why, field="spec.placement")
    errors = list(refusals.values())
    if len({(error.message, error.field) for error in errors}) == 1:
        return errors[0]
    codes, fields = {error.code for error in errors}, {error.field for error in errors}
    reasons = {error.reason for error in errors}
    shown = [
        f"{node}: {error.message if len(fields) == 1 or error.field == field else error}"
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
