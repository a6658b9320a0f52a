"""Rules for the BMCs of nodes."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.bmc import (
    BmcRecord,
    BmcState,
    DropBmc,
    PutBmc,
    ReportBmcCheck,
    RequestBmcCheck,
)
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused

RuleResult = tuple[ClusterState, str]


def put(state: ClusterState, command: c.Command, body: PutBmc) -> RuleResult:
    """Set a node's BMC. New settings are unverified."""
    if body.node not in state.nodes:
        raise Refused(Code.NOT_FOUND, f"there is no node {body.node} that runs VMs", field="name")
    record = BmcRecord(
        node=body.node, settings=body.settings, password=body.password, revision=body.revision
    )
    return _put(state, record), body.node


def drop(state: ClusterState, command: c.Command, body: DropBmc) -> RuleResult:
    """Remove a node's BMC, if the node has one."""
    return replace(state, bmcs=state.bmcs.discard(body.node)), body.node


def unverified(state: ClusterState, node: str) -> ClusterState:
    """Distrust a node's BMC until a new check has shown that the BMC belongs to the host."""
    if (old := state.bmcs.get(node)) is None:
        return state
    return _put(state, BmcRecord(node, old.settings, old.password, old.revision))


def request_check(state: ClusterState, command: c.Command, body: RequestBmcCheck) -> RuleResult:
    """Request a check of a node's BMC. The previous result stays valid until the check ends."""
    return _put(state, replace(_require(state, body.node), check_requested=True)), body.node


def report_check(state: ClusterState, command: c.Command, body: ReportBmcCheck) -> RuleResult:
    """Record the result of a check, unless the settings have changed meanwhile."""
    record = _require(state, body.node)
    if record.revision != body.revision:
        raise Refused(Code.CONFLICT, f"the BMC of node {body.node} was changed concurrently")
    record = replace(record, message=body.message, check_requested=False)
    if body.state is None:
        return _put(state, record), body.node
    record = replace(
        record,
        state=body.state,
        hardware_id=body.hardware_id,
        checked_at_ms=state.clock_ms,
        checked_by=command.proposer,
    )
    return _distrust_duplicates(_put(state, record), body.hardware_id), body.node


def _distrust_duplicates(state: ClusterState, hardware_id: str) -> ClusterState:
    """Mark the BMCs as MISMATCH if several hosts have this hardware ID.

    Hosts in one chassis can share an ID. Such an ID does not prove which host a BMC controls.
    """
    sharing = [bmc for bmc in state.bmcs.values() if hardware_id and bmc.hardware_id == hardware_id]
    if len(sharing) > 1:
        names = " and ".join(sorted(bmc.node for bmc in sharing))
        message = (
            f"the hosts {names} have the same ID {hardware_id}, so the ID does not identify a BMC: "
            "set node.hardware_id on each host to another ID that its BMC reports"
        )
        for bmc in sharing:
            state = _put(state, replace(bmc, state=BmcState.MISMATCH, message=message))
    return state


def _require(state: ClusterState, node: str) -> BmcRecord:
    record = state.bmcs.get(node)
    if record is None:
        raise Refused(
            Code.NOT_FOUND, f"node {node} has no BMC: run 'blixard node bmc set'", field="name"
        )
    return record


def _put(state: ClusterState, record: BmcRecord) -> ClusterState:
    return replace(state, bmcs=state.bmcs.insert(record.node, record))


def put_audit_fields(before: ClusterState, command: c.Command, body: PutBmc) -> tuple[str, ...]:
    """Return the audit fields: the BMC's address, its flags, and whether the password is new."""
    settings, old = body.settings, before.bmcs.get(body.node)
    flags = {
        "insecure": settings.insecure,
        "power_off": settings.power_off,
        "password": old is None or old.password.fingerprint != body.password.fingerprint,
    }
    return (
        f"agent={settings.agent.value}",
        f"address={settings.address}",
        *(name for name, is_set in flags.items() if is_set),
    )


def report_audit_resource(before: ClusterState, body: ReportBmcCheck) -> str:
    """Return the node if the check has changed the BMC's state.

    Otherwise return '', so that no audit record is written.
    """
    old = before.bmcs.get(body.node)
    return "" if old is None or body.state in {None, old.state} else f"node/{body.node}"


def report_audit_fields(
    before: ClusterState, command: c.Command, body: ReportBmcCheck
) -> tuple[str, ...]:
    """Return the audit fields: the result of the check."""
    return (f"state={body.state}",)
