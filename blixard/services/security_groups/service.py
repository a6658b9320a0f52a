"""The handlers that create, change, delete and list security groups."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator

import msgspec
from msgspec import UNSET
from msgspec.structs import asdict, replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.security_groups import DropSecurityGroup, PutSecurityGroup
from blixard.model.security_group import (
    SecurityGroup,
    SecurityGroupRecord,
    SecurityGroupSpec,
    selectors_of,
)
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.resources import new_owner
from blixard.services.base.yaml_text import dump
from blixard.services.security_groups.edits import with_edits
from blixard.services.validation.security_groups import FIELDS, normalize_addresses, normalize_rules
from blixard.state.cluster import ClusterState


async def set_group(ctx: CallContext, request: r.SetSecurityGroupRequest) -> r.SecurityGroupReply:
    """Create or change a group. Setting the same definition again changes nothing."""
    name = request.spec.name

    def decide(state: ClusterState) -> Decision:
        old = state.security_groups.get(name)
        if old is None:
            spec = _merged(request, SecurityGroupSpec(name=name))
            body = PutSecurityGroup(spec=spec, tenant=new_owner(ctx.call.principal, request.tenant))
            return Decision(body=body, memo=_diff(None, spec))
        if request.tenant not in {"", old.tenant}:
            message = f"security group {name} belongs to tenant {old.tenant}: choose another name"
            raise BlixardError(Code.FAILED_PRECONDITION, message, field="tenant")
        if (spec := _merged(request, old.spec)) == old.spec:
            return Decision(body=None)
        body = PutSecurityGroup(spec=spec, tenant=old.tenant, expect_revision=old.revision)
        return Decision(body=body, memo=_diff(old.spec, spec))

    return await _change(ctx, name, decide, dry_run=request.dry_run)


async def delete_group(
    ctx: CallContext, request: r.DeleteSecurityGroupRequest
) -> r.SecurityGroupReply:
    """Delete a group that has no VMs."""

    def decide(state: ClusterState) -> Decision:
        old = _require(state, request.name)
        body = DropSecurityGroup(name=request.name, tenant=old.tenant)
        return Decision(body=body, memo=_diff(old.spec, None))

    return await _change(ctx, request.name, decide, dry_run=request.dry_run)


async def get_group(ctx: CallContext, request: r.GetSecurityGroupRequest) -> r.SecurityGroupReply:
    """Return a group. Another tenant's group is NOT_FOUND."""
    state = ctx.node_ctx.state
    return r.SecurityGroupReply(group=_view(_require(state, request.name), _vm_counts(state)))


async def list_groups(
    ctx: CallContext, request: r.ListSecurityGroupsRequest
) -> r.ListSecurityGroupsReply:
    """List the groups that the caller can see, sorted by name."""
    state = ctx.node_ctx.state
    counts = _vm_counts(state)
    records = (state.security_groups[name] for name in sorted(state.security_groups))
    views = (_view(record, counts) for record in records if request.tenant in {"", record.tenant})
    return r.ListSecurityGroupsReply(groups=tuple(views))


async def _change(
    ctx: CallContext, name: str, decide: Callable[[ClusterState], Decision], *, dry_run: bool
) -> r.SecurityGroupReply:
    if dry_run:
        decision = decide(ctx.node_ctx.state)
        state, memo = ctx.dry_run(decision.body), decision.memo
    else:
        outcome = await ctx.commit(decide)
        state, memo = ctx.node_ctx.state, b"" if outcome is None else outcome.memo
    record = state.security_groups.get(name)
    spec = None if record is None else record.spec
    before, after = msgspec.msgpack.decode(memo or _diff(spec, spec))
    view = None if record is None else _view(record, _vm_counts(state))
    warnings = () if record is None else tuple(_unmatched_selectors(state, record))
    return r.SecurityGroupReply(
        group=view, changed=bool(memo), before=before, after=after, warnings=warnings
    )


def _unmatched_selectors(state: ClusterState, record: SecurityGroupRecord) -> Iterator[str]:
    """Yield a warning for each label and group that may be misspelled.

    Neither is an error, because VMs are created after their groups, and groups can name each other.
    """
    tenant, rules = record.tenant, (*record.spec.ingress, *record.spec.egress)
    labels = {rule.label for rule in rules if rule.label}
    for vm in state.vms.values() if labels else ():
        if vm.owner == tenant:
            labels.difference_update(selectors_of(vm.spec.labels, ()))
    for label in sorted(labels):
        yield f"no VM of tenant {tenant} has the label {label}, so a rule matches nothing yet"
    for name in sorted({rule.group for rule in rules if rule.group}):
        if (group := state.security_groups.get(name)) is None or group.tenant != tenant:
            yield f"tenant {tenant} has no security group {name}, so a rule matches nothing yet"


def _merged(request: r.SetSecurityGroupRequest, old: SecurityGroupSpec) -> SecurityGroupSpec:
    """Return the old definition with the requested fields, in its canonical form."""
    has_edits = request.add is not None or request.remove is not None
    fields = request.update_mask or (() if has_edits else FIELDS)
    given = {field: getattr(request.spec, field) for field in fields}
    for direction in given.keys() & {"ingress", "egress"}:
        given[direction] = normalize_rules(given[direction], f"spec.{direction}")
        if set(given[direction]) == set(getattr(old, direction)):
            del given[direction]  # the order of rules has no effect
    if "allowed_addresses" in given:
        given["allowed_addresses"] = normalize_addresses(given["allowed_addresses"] or ()) or UNSET
    spec = replace(old, **given)
    return with_edits(spec, request) if has_edits else spec


def _require(state: ClusterState, name: str) -> SecurityGroupRecord:
    record = state.security_groups.get(name)
    if record is None:
        raise BlixardError(Code.NOT_FOUND, f"there is no security group {name}", field="name")
    return record


def _vm_counts(state: ClusterState) -> Counter[str]:
    vms = state.vms.values() if state.security_groups else ()
    return Counter(name for vm in vms for name in vm.spec.security_groups)


def _view(record: SecurityGroupRecord, vm_counts: Counter[str]) -> SecurityGroup:
    return SecurityGroup(
        spec=record.spec,
        tenant=record.tenant,
        vms=vm_counts[record.spec.name],
        revision=record.revision,
    )


def _diff(old: SecurityGroupSpec | None, new: SecurityGroupSpec | None) -> bytes:
    """Return both definitions as YAML, encoded for storage with the request's result."""
    return msgspec.msgpack.encode([_yaml(old), _yaml(new)])


def _yaml(spec: SecurityGroupSpec | None) -> str:
    if spec is None:
        return ""
    values = asdict(spec) | {
        "ingress": [rule.text for rule in spec.ingress],
        "egress": [rule.text for rule in spec.egress],
        "allowed_addresses": list(spec.allowed_addresses or ()),
    }
    return dump({field: value for field, value in values.items() if value})
