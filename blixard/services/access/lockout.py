"""Finds the administrators whom a policy would lock out of the network endpoints."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import PolicyRecord
from blixard.schema.methods import BY_KEY
from blixard.security import identity, policy
from blixard.security.cedar import PolicySet
from blixard.security.principal import Principal
from blixard.services.authz.authorizer import POLICY_EXEMPT_KINDS
from blixard.state.access.sessions import has_ended
from blixard.state.cluster import ClusterState

_SIGN_IN = "TokenService/WhoAmI"
_REPAIRS = ("PolicyService/SetPolicy", "PolicyService/DeletePolicy")
_WEEK_HOURS = 7 * 24
_NAMES_SHOWN = 5


def check_lockout(
    state: ClusterState, caller: Principal, policies: Collection[PolicyRecord], now_ms: int
) -> tuple[str, ...]:
    """Return a warning if `policies` would lock out further administrators. Blocking.

    A caller on a Unix socket gets only the warning, because policies never restrict that caller.

    :raises BlixardError: FAILED_PRECONDITION if no administrator could undo the change.
    """
    administrators = _administrators(state, caller, now_ms)
    locked = _locked_out(administrators, policies)
    if not locked or not (further := locked - _locked_out(locked, state.policies.values())):
        return ()
    if locked == administrators and caller.kind not in POLICY_EXEMPT_KINDS:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "the policy would lock out all administrators: none could sign in and change policies "
            "over the network. Exempt an administrator, or set the policy on a node's Unix socket",
            field="text",
        )
    names = sorted(f"{each.kind}:{each.name}" for each in further)
    more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
    return (
        "the policy locks out administrators, who can then no longer sign in and change policies: "
        f"{', '.join(names[:_NAMES_SHOWN])}{more}",
    )


def _administrators(state: ClusterState, caller: Principal, now_ms: int) -> set[Principal]:
    active = (token for token in state.tokens.values() if not has_ended(token, now_ms))
    return {
        replace(principal, token="")
        for principal in (caller, *map(identity.of_record, active))
        if principal.role is Role.ADMIN
        and not principal.tenants
        and principal.kind not in POLICY_EXEMPT_KINDS
    }


def _locked_out(
    administrators: Iterable[Principal], policies: Collection[PolicyRecord]
) -> set[Principal]:
    """Return those who could at no hour of the week sign in and change policies."""
    compiled = PolicySet(policies)
    hours = range(_WEEK_HOURS if any("context" in each.text for each in policies) else 1)

    def allows(principal: Principal, key: str, hour: int) -> bool:
        try:
            permission = BY_KEY[key].permission
            return compiled.decide(principal, key, permission, policy.CLUSTER, hour) is None
        except BlixardError:  # A stored policy cannot be compiled, which denies every call.
            return False

    return {
        principal
        for principal in administrators
        if not any(
            allows(principal, _SIGN_IN, hour)
            and any(allows(principal, key, hour) for key in _REPAIRS)
            for hour in hours
        )
    }
