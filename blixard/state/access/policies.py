"""Rules for storing authorization policies. Their text is validated before it is proposed."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.governing import POLICIES_MAX, POLICY_BYTES_MAX
from blixard.model.replicated import commands as c
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused

RuleResult = tuple[ClusterState, str]


def put(state: ClusterState, command: c.Command, body: c.PutPolicy) -> RuleResult:
    """Store a policy text under its name."""
    policy = replace(body.policy, changed_at_ms=state.clock_ms)
    old = state.policies.get(policy.name)
    if body.before is not UNSET and body.before != (old.text if old else None):
        raise Refused(Code.CONFLICT, f"policy {policy.name} was changed concurrently")
    if len(policy.text.encode()) > POLICY_BYTES_MAX:
        raise Refused(
            Code.INVALID_ARGUMENT, f"too long: at most {POLICY_BYTES_MAX} bytes", field="text"
        )
    if policy.name not in state.policies and len(state.policies) >= POLICIES_MAX:
        raise Refused(
            Code.RESOURCE_EXHAUSTED,
            f"the limit of {POLICIES_MAX} policies is reached: combine several policies into one",
            field="name",
        )
    return replace(state, policies=state.policies.insert(policy.name, policy)), policy.name


def drop(state: ClusterState, command: c.Command, body: c.DropPolicy) -> RuleResult:
    """Remove the policy with that name."""
    if body.name not in state.policies:
        raise Refused(Code.NOT_FOUND, f"there is no policy {body.name}", field="name")
    return replace(state, policies=state.policies.remove(body.name)), body.name
