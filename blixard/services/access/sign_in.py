"""Signs browsers in and out.

A sign-in exchanges the code of a sign-in link, an OIDC response or an API token for a session.

Most calls have no authenticated caller, so they bypass the request pipeline. The HTTP transport
serves them under ``/session/``. The node that receives a call proposes the session change to the
consensus log itself, and does not forward the call to the leader.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from ipaddress import ip_network

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.audit import UNAUTHENTICATED_PRINCIPAL, AuditEvent
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome, SessionRecord, TokenRecord
from blixard.model.replicated.sessions import CreateSession, EndSession, RedeemSignInLink
from blixard.model.requests import CreateSignInLinkRequest
from blixard.model.syntax.group_grants import access_of
from blixard.reconcile.outcomes import raise_if_refused
from blixard.security import identity, oidc, tokens
from blixard.security.principal import Principal
from blixard.security.rate_limit import RateLimiter
from blixard.services.access.oidc_provider import OidcProvider
from blixard.services.access.sign_in_links import new_link, within_lifetime_of
from blixard.services.base.node_context import NodeContext
from blixard.state.access.sessions import has_ended

FAILURES_PER_SECOND, FAILURES_AT_ONCE = 1, 20
"""The rate limit for failed sign-in attempts from one address."""

_TIMEOUT_SECONDS = 45.0
_FINISHED_STATES_MAX = 10_000


class NewSession(Value, frozen=True):
    """A session's token, which is shown only once, with the user's name and the expiry."""

    token: str
    name: str
    expires_at_ms: int

    def __repr__(self) -> str:
        return f"NewSession(name={self.name!r})"


class SignIn:
    """The sign-in calls of one node. `address` is always the browser's IP address.

    :param provider: the OIDC provider, or None if single sign-on is not configured.
    :param readiness: returns why the node is not ready, or ''.
    """

    def __init__(
        self,
        node_ctx: NodeContext,
        *,
        session_seconds: int,
        provider: OidcProvider | None,
        readiness: Callable[[], str],
    ) -> None:
        self._node_ctx = node_ctx
        self._session_ms = session_seconds * 1000
        self._provider = provider
        self._readiness = readiness
        self._failures = RateLimiter(FAILURES_PER_SECOND, FAILURES_AT_ONCE)
        self._finished_states: dict[str, None] = {}

    @property
    def oidc_label(self) -> str:
        """The name of the OIDC provider for the sign-in button, or '' if there is no provider."""
        return "" if self._provider is None else self._provider.settings.label

    async def redeem_link(self, code: str, address: str) -> NewSession:
        """Exchange the code of a sign-in link for a session.

        :raises BlixardError: UNAUTHENTICATED if the code is unknown, expired or used.
        """
        node_ctx = self._node_ctx
        async with self._attempt(address, RedeemSignInLink):
            presented = tokens.parse_link_code(code)
            await node_ctx.consensus.read_index()  # another node may have just created the link
            link = identity.link_of(presented, node_ctx.state.tokens.get(presented.id))
            assert link.session is not UNSET
            if link.secret_sha256 or has_ended(link, node_ctx.now_ms()):
                raise _used_link_error(link)
            text, stored = tokens.mint(node_ctx.random, token_id=link.id)
            expires_at_ms = within_lifetime_of(
                node_ctx.state.tokens.get(link.session.parent), node_ctx.now_ms() + self._session_ms
            )
            body = RedeemSignInLink(
                id=link.id, secret_sha256=stored.secret_sha256, expires_at_ms=expires_at_ms
            )
            await self._commit(body, identity.of_session(link), address)
        return NewSession(token=text, name=link.name, expires_at_ms=expires_at_ms)

    async def exchange_token(
        self, authenticate: Callable[[], Principal], address: str
    ) -> NewSession:
        """Return a session with the access of an API token, so that no browser keeps that token.

        :raises BlixardError: UNAUTHENTICATED if the token is invalid; PERMISSION_DENIED if it is a
            session.
        """
        node_ctx = self._node_ctx
        try:
            caller = authenticate()
        except BlixardError as error:
            principal = f"{UNAUTHENTICATED_PRINCIPAL} (http)"
            self._audit_failure(principal, CreateSession, error.code, address)
            raise
        # A success counts too, because this call changes the state without the API's rate limit.
        async with self._attempt(address, CreateSession, is_success_free=False):
            now_ms = node_ctx.now_ms()
            text, stored = tokens.mint(node_ctx.random)
            link = new_link(node_ctx.state, caller, CreateSignInLinkRequest(id=stored.id), now_ms)
            parent = node_ctx.state.tokens.get(caller.token)
            record = replace(
                link,
                secret_sha256=stored.secret_sha256,
                expires_at_ms=within_lifetime_of(parent, now_ms + self._session_ms),
            )
            await self._commit(CreateSession(token=record), caller, address)
        return NewSession(token=text, name=record.name, expires_at_ms=record.expires_at_ms)

    async def start_oidc(self, redirect_uri: str, address: str) -> tuple[str, str]:
        """Return the provider's sign-in URL, and the secret that `finish_oidc` requires."""
        async with self._attempt(address, CreateSession):
            oidc.check_redirect_uri(redirect_uri)
            attempt = oidc.Attempt.new(self._node_ctx.random)
            url = await self._require_provider().authorization_url(attempt, redirect_uri)
        return url, attempt.secret

    async def finish_oidc(
        self, secret: str, redirect_uri: str, query: str, address: str
    ) -> NewSession:
        """Exchange the provider's response for a session.

        :param query: the query string with which the provider sent the browser back.
        :raises BlixardError: UNAUTHENTICATED if the response is invalid; PERMISSION_DENIED if no
            group of the user is mapped to a role; UNAVAILABLE if the provider is unreachable.
        """
        async with self._attempt(address, CreateSession):
            provider, attempt = self._require_provider(), oidc.Attempt(secret)
            oidc.check_redirect_uri(redirect_uri)
            code = oidc.code_in_response(query, attempt, provider.settings.issuer)
            self._finish_once(attempt.state)
            user = await provider.authenticate(attempt, code, redirect_uri)
            record, text = self._oidc_session(provider, user, address)
            await self._commit(CreateSession(token=record), identity.of_session(record), address)
        return NewSession(token=text, name=record.name, expires_at_ms=record.expires_at_ms)

    async def sign_out(self, principal: Principal, address: str) -> bool:
        """End the caller's session. Return False if the caller's token is not a session."""
        record = self._node_ctx.state.tokens.get(principal.token)
        if record is None or record.session is UNSET:
            return False
        async with self._while_ready():
            await self._commit(EndSession(id=record.id), principal, address)
        return True

    def _require_provider(self) -> OidcProvider:
        if self._provider is None:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"single sign-on is not configured on node {self._node_ctx.node}: set oidc.issuer",
            )
        return self._provider

    def _finish_once(self, state: str) -> None:
        """Refuse a response of the provider that this node has already processed.

        A replay on another node fails too, because the provider accepts each authorization code
        only once.
        """
        if state in self._finished_states:
            raise oidc.response_error("this response of the identity provider was already used")
        self._finished_states[state] = None
        if len(self._finished_states) > _FINISHED_STATES_MAX:
            del self._finished_states[next(iter(self._finished_states))]

    def _oidc_session(
        self, provider: OidcProvider, user: oidc.User, address: str
    ) -> tuple[TokenRecord, str]:
        """Return the record and the token of a user's new session."""
        access = access_of(provider.grants, user.groups)
        if access is None:
            self._audit_failure(f"oidc:{user.name}", CreateSession, Code.PERMISSION_DENIED, address)
            raise BlixardError(
                Code.PERMISSION_DENIED,
                f"{user.name} is not in a group that has access to this cluster. The identity "
                f"provider reported {oidc.describe_groups(user.groups)}. Ask an administrator to "
                "check the setting oidc.groups",
                reason=Reason.OIDC_USER_NOT_MAPPED,
            )
        text, stored = tokens.mint(self._node_ctx.random)
        now_ms = self._node_ctx.now_ms()
        record = TokenRecord(
            id=stored.id,
            name=user.name,
            role=access[0],
            secret_sha256=stored.secret_sha256,
            created_at_ms=now_ms,
            expires_at_ms=now_ms + self._session_ms,
            tenants=access[1] or UNSET,
            session=SessionRecord(kind="oidc"),
        )
        return record, text

    @asynccontextmanager
    async def _attempt(
        self, address: str, command: type[Value], *, is_success_free: bool = True
    ) -> AsyncIterator[None]:
        """Count a failed sign-in against its IP address's rate limit, and audit the failure."""
        # Count the attempt as a failure now, and undo that if it succeeds. If attempts were counted
        # only after they failed, many concurrent attempts could exceed the limit.
        source = Principal(kind="token", name=_network_of(address), role=None)
        try:
            self._failures.charge(source, time.monotonic())
        except BlixardError as error:
            raise BlixardError(
                error.code,
                f"too many sign-in attempts from {source.name}: wait and try again",
                retry_after=error.retry_after,
                reason=Reason.SIGN_IN_RATE_LIMITED,
            ) from error
        try:
            async with self._while_ready():
                yield
        except BlixardError as error:
            if error.code is Code.UNAUTHENTICATED:
                principal = f"{UNAUTHENTICATED_PRINCIPAL} (http)"
                self._audit_failure(principal, command, error.code, address)
            raise
        if is_success_free:
            self._failures.refund(source)

    @asynccontextmanager
    async def _while_ready(self) -> AsyncIterator[None]:
        if reason := self._readiness():
            raise BlixardError(
                Code.UNAVAILABLE, f"not ready: {reason}", retry_after=1.0, reason=Reason.NOT_READY
            )
        try:
            async with asyncio.timeout(_TIMEOUT_SECONDS):
                yield
        except TimeoutError as error:
            raise BlixardError(
                Code.UNAVAILABLE, "the cluster did not answer: it may have lost quorum"
            ) from error

    async def _commit(self, body: c.Body, principal: Principal, address: str) -> None:
        node_ctx = self._node_ctx
        state = node_ctx.state
        age_ms, seen_age_ms = node_ctx.clocks.command_ages(state)
        command = c.Command(
            level=state.level,
            at_ms=node_ctx.now_ms(),
            proposer=node_ctx.node,
            body=body,
            principal=principal.describe(),
            age_ms=age_ms,
            seen_age_ms=seen_age_ms,
            address=address or UNSET,
        )
        outcome = await node_ctx.consensus.propose(c.encode(command))
        assert isinstance(outcome, Outcome)
        raise_if_refused(outcome)

    def _audit_failure(
        self, principal: str, command: type[Value], code: Code, address: str
    ) -> None:
        self._node_ctx.audit.record_denial(
            AuditEvent(
                at_ms=self._node_ctx.now_ms(),
                principal=principal,
                method=str(command.__struct_config__.tag),
                resource="session",
                code=code.value,
                node=self._node_ctx.node,
                address=address,
            )
        )


def _used_link_error(link: TokenRecord) -> BlixardError:
    cause = "was already used" if link.secret_sha256 else "has expired or was revoked"
    return BlixardError(
        Code.UNAUTHENTICATED,
        f"the sign-in link {cause}: run blixard ui for a new link",
        reason=Reason.SIGN_IN_LINK_INVALID,
    )


def _network_of(address: str) -> str:
    """Return the key for the rate limit: an IPv4 address, or the /64 prefix of an IPv6 address.

    The prefix is used because a single host can send from every address in its /64.
    """
    if ":" not in address:
        return address or "the Unix socket"
    if address.startswith("::ffff:"):
        return address.removeprefix("::ffff:")
    return str(ip_network(f"{address.partition('%')[0]}/64", strict=False))
