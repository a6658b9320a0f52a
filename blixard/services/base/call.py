"""Defines the interface between transports and services: a decoded call and its dispatcher."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from typing import Protocol

from msgspec import Struct

from blixard.model.base import Value
from blixard.model.vm_backup import VmBackup
from blixard.schema.methods import Method
from blixard.security.principal import Principal


class Call(Struct, frozen=True, kw_only=True):
    """A decoded call with its authenticated principal.

    - `caller`: the unverified name that the client gave itself, recorded in the audit log.
    - `deadline`: a time on the event loop's clock, or None for no deadline.
    - `body`: the bytes of an upload, in order; None for other kinds of call.
    - `inputs`: the messages that follow `request` in a BIDIRECTIONAL call. They have the same type
      as `request`. The iterator ends when the caller stops sending. None for other kinds of call.
    - `entry_node`: the node that forwarded the call; empty if the client called this node directly.
    - `address`: the client's IP address; empty on a Unix socket.
    - `on_accepted`: called when a stream has passed authorization and validation. The callback may
      be called more than once.
    - `backups`: the backups that the request names, once the handler has resolved them (see
      `blixard.services.backup.access`).
    """

    method: Method
    request: Value
    principal: Principal
    transport: str
    request_id: str = ""
    caller: str = ""
    deadline: float | None = None
    body: AsyncIterator[bytes] | None = None
    inputs: AsyncIterator[Value] | None = None
    entry_node: str = ""
    address: str = ""
    on_accepted: Callable[[], None] | None = None
    backups: tuple[VmBackup, ...] | None = None


class Dispatcher(Protocol):
    """The interface that every transport calls. Any exception other than BlixardError is a bug.

    A transport only authenticates (`authenticate`), decodes, dispatches and encodes.
    """

    async def unary(self, call: Call) -> Value:
        """Run a UNARY or UPLOAD call and return its reply."""

    def stream(self, call: Call) -> AsyncIterator[Value]:
        """Run a SERVER_STREAM or BIDIRECTIONAL call; closing the iterator cancels it."""

    def unix_principal(self, uid: int | None) -> Principal:
        """Return the principal of a Unix socket peer. `uid` is None if it is unknown."""

    def authenticate(self, bearer: str, *, rate_limited: bool = True) -> Principal:
        """Return the principal of an API token. Call this once per call.

        :param rate_limited: whether the call counts against the caller's rate limit.
        :raises BlixardError: UNAUTHENTICATED if the token is unknown, expired or revoked;
            RESOURCE_EXHAUSTED if the caller exceeds its rate limit.
        """

    def authenticate_certificate(
        self, certificate: bytes, *, rate_limited: bool = True
    ) -> Principal:
        """Return the principal of a certificate (DER) that TLS has verified.

        :raises BlixardError: the same errors as `authenticate`.
        """

    def issue_ticket(self, principal: Principal, method_key: str, name: str) -> str:
        """Issue a ticket, a short-lived substitute for the caller's token.

        The ticket is valid for one call of one method on the VM `name`.

        :raises BlixardError: FAILED_PRECONDITION for a caller without a token.
        """

    def redeem_ticket(self, ticket: str, method_key: str, name: str) -> Principal:
        """Return the principal of a ticket presented for this call. Fails like `authenticate`."""

    def observe(self, transport: str, method_key: str, code: str) -> None:
        """Receive a finished call's result code, and audit a failed authentication."""

    def readiness(self) -> str:
        """Return the reason why the daemon is not ready, or '' if it is ready."""

    async def metrics_text(self, principal: Principal) -> bytes:
        """Return the metrics in Prometheus text format.

        :raises BlixardError: PERMISSION_DENIED if the principal may not read metrics.
        """
