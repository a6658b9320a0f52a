"""Implements TokenService. Clients generate the secrets of API tokens and send only a hash."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import partial

from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import TokenRecord
from blixard.reconcile.outcomes import raise_if_refused
from blixard.security import identity, policy
from blixard.security.caller_certificate import key_sha256
from blixard.security.certificate_request import read_request
from blixard.security.policy import Permission
from blixard.services.access import delegation
from blixard.services.base.context import CallContext, Decision
from blixard.services.views import records as views
from blixard.state.access.tokens import check_name
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused

_RIGHTS = {
    Permission.READ: "list and read resources",
    Permission.VM_WRITE: "manage VMs, volumes and images",
    Permission.VM_EXEC: "access guests",
    Permission.NODE_WRITE: "drain hosts",
    Permission.METRICS: "read the Prometheus metrics",
    Permission.AUDIT_READ: "read the audit log",
    Permission.TOKEN_READ: "list tokens",
    Permission.TOKEN_WRITE: "create and revoke tokens",
    Permission.POLICY_READ: "read policies",
    Permission.MEMBER_WRITE: "change the cluster's members, policies and all other settings",
}
"""Each permission here stands for the related permissions that the same callers hold."""


class TokenService:
    """The token handlers.

    Callers that are limited to certain tenants are restricted by
    `blixard.services.access.delegation`.
    """

    async def create_token(self, ctx: CallContext, request: r.CreateTokenRequest) -> r.TokenReply:
        """Create a token, and issue a client certificate if the request includes a CSR."""
        now_ms = ctx.node_ctx.now_ms()
        csr = None
        if request.certificate_request:
            csr = read_request(request.certificate_request.encode())
            if key_sha256(csr.key) != request.secret_sha256:
                raise invalid("secret_sha256", "does not match the key in the certificate request")
        record = TokenRecord(
            id=request.id,
            name=request.name,
            role=request.role or Role.VIEWER,
            secret_sha256=request.secret_sha256,
            tenants=tuple(sorted(set(request.tenants))) or UNSET,
            created_at_ms=now_ms,
            expires_at_ms=now_ms + request.ttl_seconds * 1000 if request.ttl_seconds else 0,
            delegated=request.delegated or UNSET,
            ca_sha256=UNSET if csr is None else ctx.node_ctx.ca_sha256,
        )

        def decide(state: ClusterState) -> Decision:
            new = delegation.scope_new_token(state, ctx.call.principal, record, now_ms)
            # The state machine checks the name too, but its message may describe a token that the
            # caller cannot see.
            try:
                check_name(state.tokens.values(), new.name, now_ms)
            except Refused as refused:
                raise_if_refused(
                    delegation.name_conflict_outcome(
                        state, ctx.call.principal, new, refused.outcome
                    )
                )
            return Decision(body=c.CreateToken(token=new))

        if request.dry_run:
            planned = ctx.dry_run(decide(ctx.node_ctx.state).body).tokens[request.id]
            return r.TokenReply(token=views.token(planned), notes=(_describe_rights(planned),))
        await ctx.commit(decide)
        reply = _token_reply(ctx, request.id)
        if csr is None:
            return reply
        node_ctx, stored = ctx.node_ctx, ctx.node_ctx.state.tokens[request.id]
        issue = partial(
            node_ctx.cluster_ports.issuer.issue_to_caller,
            csr,
            stored,
            cluster_id=node_ctx.state.cluster_id,
            now=datetime.fromtimestamp(node_ctx.now_ms() / 1000, UTC),
        )
        return replace(reply, certificate=(await in_thread(issue)).decode())

    async def list_tokens(
        self, ctx: CallContext, request: r.ListTokensRequest
    ) -> r.ListTokensReply:
        """List the tokens that the caller may see, oldest first, without browser sessions."""
        tenants = ctx.call.principal.tenants
        records = sorted(
            (
                token
                for token in ctx.node_ctx.state.tokens.values()
                if token.session is UNSET and delegation.is_visible(token, tenants)
            ),
            key=lambda t: (t.created_at_ms, t.id),
        )
        return r.ListTokensReply(tokens=tuple(views.token(record) for record in records))

    async def revoke_token(self, ctx: CallContext, request: r.RevokeTokenRequest) -> r.TokenReply:
        """Revoke a token or a browser session."""

        def decide(state: ClusterState) -> Decision:
            record = state.tokens.get(request.id)
            if record is None or not delegation.is_visible(record, ctx.call.principal.tenants):
                raise BlixardError(Code.NOT_FOUND, f"there is no token {request.id}", field="id")
            delegation.check_role(ctx.call.principal, record.role)
            return Decision(body=None if record.revoked else c.RevokeToken(id=request.id))

        await ctx.commit(decide)
        return _token_reply(ctx, request.id)


def _describe_rights(token: TokenRecord) -> str:
    granted = policy.granted(identity.of_record(token))
    rights = "; ".join(text for permission, text in _RIGHTS.items() if permission in granted)
    scope = f" within {' and '.join(token.tenants)}" if token.tenants else ""
    return f"anyone who has this token can do the following{scope}: {rights or 'nothing'}"


def _token_reply(ctx: CallContext, token_id: str) -> r.TokenReply:
    record = ctx.node_ctx.state.tokens.get(token_id)
    # The record of a revoked browser session may be gone, because the next sign-in removes it.
    if record is None:
        raise BlixardError(Code.NOT_FOUND, f"there is no token {token_id}", field="id")
    return r.TokenReply(token=views.token(record))
