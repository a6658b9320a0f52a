"""Implements SessionService, which creates one-time sign-in links and lists browser sessions.

`blixard.services.access.sign_in` exchanges a link for a session.
"""

from __future__ import annotations

from msgspec import UNSET

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import SessionRecord, TokenRecord
from blixard.model.replicated.sessions import CreateSession
from blixard.security import policy
from blixard.security.principal import Principal
from blixard.services.access import delegation
from blixard.services.base.context import CallContext, Decision
from blixard.state.access.sessions import has_ended
from blixard.state.cluster import ClusterState


async def create_sign_in_link(
    ctx: CallContext, request: r.CreateSignInLinkRequest
) -> r.CreateSignInLinkReply:
    """Record a sign-in link.

    The link records the ID of the caller's token as its parent. Only the node that receives the
    call knows that ID, so the call is not forwarded to the leader.
    """
    now_ms = ctx.node_ctx.now_ms()

    def decide(state: ClusterState) -> Decision:
        return Decision(
            body=CreateSession(token=new_link(state, ctx.call.principal, request, now_ms))
        )

    await ctx.commit(decide)
    link = ctx.node_ctx.state.tokens.get(request.id)
    # The request was retried after the link's record had been removed.
    if link is None or link.session is UNSET:
        raise BlixardError(Code.NOT_FOUND, "the sign-in link has expired: create a new link")
    urls = ctx.node_ctx.cluster_ports.ui_urls()
    return r.CreateSignInLinkReply(session=_view(link), node_url=urls.node, public_url=urls.public)


async def list_sessions(ctx: CallContext, request: r.ListSessionsRequest) -> r.ListSessionsReply:
    """List the active sessions and unused links that the caller may see, oldest first."""
    now_ms, tenants = ctx.node_ctx.now_ms(), ctx.call.principal.tenants
    sessions = (
        _view(token)
        for token in ctx.node_ctx.state.tokens.values()
        if token.session is not UNSET
        and not has_ended(token, now_ms)
        and delegation.is_visible(token, tenants)
    )
    return r.ListSessionsReply(
        sessions=tuple(sorted(sessions, key=lambda session: (session.created_at_ms, session.id)))
    )


def new_link(
    state: ClusterState, caller: Principal, request: r.CreateSignInLinkRequest, now_ms: int
) -> TokenRecord:
    """Return the record of a link that has at most the caller's access. Does no I/O.

    The session keeps the caller's name, so the caller's policies and rate limit apply to the
    session.

    :raises BlixardError: PERMISSION_DENIED or FAILED_PRECONDITION.
    """
    parent = state.tokens.get(caller.token)
    if caller.role is None or (parent is None and caller.kind != "unix"):
        raise BlixardError(Code.PERMISSION_DENIED, f"{caller.describe()} cannot sign in")
    if parent is not None and parent.session is not UNSET:
        raise BlixardError(
            Code.PERMISSION_DENIED,
            "a browser session cannot create sign-in links or sessions, because it could then "
            "extend itself: use an API token or a node's Unix socket",
        )
    role = request.role or caller.role
    tenants = tuple(sorted(set(request.tenants))) or caller.tenants
    _check_not_wider(caller, role, tenants)
    if parent is not None:
        _check_policies_unaffected(state, caller, role, tenants)
    expires_at_ms = now_ms + (request.valid_for_seconds or r.LINK_SECONDS_DEFAULT) * 1000
    return TokenRecord(
        id=request.id,
        name=caller.name,
        role=role,
        secret_sha256="",
        created_at_ms=now_ms,
        expires_at_ms=within_lifetime_of(parent, expires_at_ms),
        tenants=tenants or UNSET,
        delegated=caller.delegated or UNSET,
        session=SessionRecord(
            # A session never has the principal kind "unix", because that kind is exempt from
            # policies and has extra permissions.
            kind=caller.kind if caller.kind in ("token", "certificate") else "link",
            parent=caller.token,
            code_sha256=request.secret_sha256,
        ),
    )


def within_lifetime_of(parent: TokenRecord | None, expires_at_ms: int) -> int:
    """Return the given expiry, or the parent token's expiry if the parent expires earlier."""
    if parent is None or not parent.expires_at_ms:
        return expires_at_ms
    return min(expires_at_ms, parent.expires_at_ms)


def _check_not_wider(caller: Principal, role: Role, tenants: tuple[str, ...]) -> None:
    if caller.role is None or not policy.includes_role(caller.role, role):
        raise BlixardError(
            Code.PERMISSION_DENIED,
            f"{caller.describe()} cannot create a link with role {role.value}, which has "
            "permissions that its own role lacks",
            field="role",
        )
    if caller.tenants and (foreign := sorted(set(tenants) - set(caller.tenants))):
        raise BlixardError(
            Code.PERMISSION_DENIED,
            f"{caller.describe()} may act only for {', '.join(caller.tenants)}, not for "
            f"{', '.join(foreign)}",
            field="tenants",
        )


def _check_policies_unaffected(
    state: ClusterState, caller: Principal, role: Role, tenants: tuple[str, ...]
) -> None:
    """Refuse a link whose lower role or fewer tenants may change which policies apply.

    For example, a caller with the role operator creates a link with the role viewer. A `forbid`
    policy for operators would not apply to that session. A `permit` policy for the caller's name
    would still apply, and would give the session more than a viewer's access.
    """
    for attribute, narrowed in (
        ("role", role != caller.role),
        ("tenants", tenants != caller.tenants),
    ):
        if not narrowed:
            continue
        for record in state.policies.values():
            if attribute in record.text or f'{caller.name}"' in record.text:
                raise BlixardError(
                    Code.FAILED_PRECONDITION,
                    f"a policy may depend on the name or the {attribute} of {caller.describe()}, "
                    f"so its link must keep its {attribute}: create the link on a node's Unix "
                    "socket instead",
                    field=attribute,
                )


def _view(token: TokenRecord) -> r.BrowserSession:
    assert token.session is not UNSET
    return r.BrowserSession(
        id=token.id,
        kind=token.session.kind,
        name=token.name,
        role=token.role,
        tenants=token.tenants or (),
        created_at_ms=token.created_at_ms,
        expires_at_ms=token.expires_at_ms,
        unused_link=not token.secret_sha256,
    )
