"""Restricts how a delegated token manages other tokens, to prevent privilege escalation.

A delegated token is scoped (limited) to certain tenants. Within those tenants, it is allowed to
manage tokens and to read audit events. Callers that are not scoped to tenants are not restricted.
This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Collection
from datetime import UTC, datetime

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.replicated.records import Outcome, TokenRecord
from blixard.security import policy
from blixard.security.principal import Principal
from blixard.state.cluster import ClusterState

DELEGATED_METHODS = frozenset(
    {
        *("TokenService/CreateToken", "TokenService/ListTokens", "TokenService/RevokeToken"),
        *("SessionService/ListSessions", "AuditService/ListAuditEvents"),
    }
)
"""The methods that delegation allows a token to call.

Other methods that need the same permissions, such as ListEnrolments, are deliberately left out.
"""


def effective_principal(principal: Principal, method: str) -> Principal:
    """Return the principal, with `delegated` cleared for a method outside `DELEGATED_METHODS`."""
    if not principal.delegated or method in DELEGATED_METHODS:
        return principal
    return replace(principal, delegated=False)


def is_visible(token: TokenRecord, tenants: Collection[str]) -> bool:
    """Return whether a token is visible to a caller scoped to `tenants` (empty: all).

    A scoped caller sees a token only if the token's tenants are a subset of the caller's tenants.
    """
    return not tenants or (token.tenants is not UNSET and set(token.tenants) <= set(tenants))


def check_role(creator: Principal, role: Role) -> None:
    """Check that a scoped caller is allowed to manage tokens that have the given role.

    :raises BlixardError: PERMISSION_DENIED if the role has more rights than the caller's own role.
    """
    if creator.tenants and (creator.role is None or not policy.includes_role(creator.role, role)):
        raise BlixardError(
            Code.PERMISSION_DENIED,
            f"{creator.describe()} cannot create or revoke a token with role {role.value}, which "
            "has more permissions than its own role",
            field="role",
        )


def scope_new_token(
    state: ClusterState, creator: Principal, new_token: TokenRecord, now_ms: int
) -> TokenRecord:
    """Return the new token, with its tenants and expiry defaulting to those of its creator.

    :raises BlixardError: if the token would have more access than its creator, or outlive it.
    """
    if not creator.tenants:
        return new_token
    check_role(creator, new_token.role)
    tenants = creator.tenants if new_token.tenants is UNSET else new_token.tenants
    if new_token.tenants is UNSET and len(tenants) > 1:
        raise invalid("tenants", f"missing: one or more of {', '.join(tenants)}")
    if foreign_tenants := sorted(set(tenants) - set(creator.tenants)):
        raise BlixardError(
            Code.PERMISSION_DENIED,
            f"{creator.describe()} may act only for {', '.join(creator.tenants)}, not for "
            f"{', '.join(foreign_tenants)}",
            field="tenants",
        )
    if new_token.delegated is True:
        raise BlixardError(
            Code.PERMISSION_DENIED,
            f"{creator.describe()} cannot create delegated tokens: that requires an admin token "
            "that is not limited to tenants",
            field="delegated",
        )
    if _is_named_in_policies(state, new_token.name):
        raise BlixardError(
            Code.PERMISSION_DENIED,
            f"the cluster's policies refer to {new_token.name}: choose another name",
            field="name",
        )
    creator_expiry_ms = _creator_expiry_ms(state, creator, now_ms)
    if creator_expiry_ms and new_token.expires_at_ms > creator_expiry_ms:
        end = datetime.fromtimestamp(creator_expiry_ms / 1000, UTC)
        raise BlixardError(
            Code.PERMISSION_DENIED,
            f"{creator.describe()} expires on {end:%Y-%m-%d %H:%M} UTC, and cannot create a token "
            "that expires later",
            field="ttl_seconds",
        )
    return replace(
        new_token, tenants=tenants, expires_at_ms=new_token.expires_at_ms or creator_expiry_ms
    )


def name_conflict_outcome(
    state: ClusterState, creator: Principal, new_token: TokenRecord, refusal: Outcome
) -> Outcome:
    """Return the error for a token name that is already in use.

    If the caller cannot see the token that has the name, the error does not describe that token.
    """
    visible_tokens = (
        token for token in state.tokens.values() if is_visible(token, creator.tenants)
    )
    if any(token.name == new_token.name and token.session is UNSET for token in visible_tokens):
        return refusal
    message = (
        f"the name {new_token.name} is already in use: token names are unique across the cluster, "
        "so choose another name"
    )
    return replace(refusal, message=message)


def _is_named_in_policies(state: ClusterState, name: str) -> bool:
    """Return whether any policy mentions a token name.

    A new token with that name could gain rights from such a policy.
    """
    return any(f'{name}"' in record.text for record in state.policies.values())


def _creator_expiry_ms(state: ClusterState, creator: Principal, now_ms: int) -> int:
    """Return when the creator's own token expires, or 0 if it never does.

    Forwarded calls do not carry the token's ID, so the token is found by its name. The name is
    unique among valid API tokens. Browser sessions are skipped, because a session is stored as a
    token too, under the name of the token that opened it.
    """
    for token in state.tokens.values():
        valid = not token.revoked and (not token.expires_at_ms or now_ms < token.expires_at_ms)
        if token.name == creator.name and valid and token.session is UNSET:
            return token.expires_at_ms
    raise BlixardError(Code.UNAUTHENTICATED, f"{creator.describe()} has expired or was revoked")
