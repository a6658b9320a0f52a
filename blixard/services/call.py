"""What a wire hands to the dispatcher: one call, decoded, with who is calling."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from typing import Protocol

from msgspec import Struct

from blixard.model.base import Value
from blixard.model.vm_backup import VmBackup
from blixard.schema.methods import Method
from blixard.security.principal import Principal


class Call(Struct, frozen=True, kw_only=True):
    """One call. `deadline` is on the event loop's clock; None means none.

    `caller` is the name that the caller gave itself, unchecked; the audit log keeps it.
    `body` yields an upload's bytes in order and is None for the other kinds. `inputs` yields
    what a BIDIRECTIONAL caller sends after `request`, items of the same type, and ends when the
    caller has no more to say; it is None for the other kinds. `asked` is the node that was asked
    and had this one carry the call out; empty where the caller asked this one. `address` is the
    caller's IP address; empty on a Unix socket. `accepted` is told when a stream has been admitted,
    perhaps more than once. `backups` are those that the request names, once the handler has
    resolved them (services.backup_access).
    """

    method: Method
    request: Value
    principal: Principal
    wire: str
    request_id: str = ""
    caller: str = ""
    deadline: float | None = None
    body: AsyncIterator[bytes] | None = None
    inputs: AsyncIterator[Value] | None = None
    asked: str = ""
    address: str = ""
    accepted: Callable[[], None] | None = None
    backups: tuple[VmBackup, ...] | None = None


class Dispatcher(Protocol):
    """What every wire binds to. Errors are BlixardError; anything else is a defect.

    A wire authenticates (`authenticate`), decodes, dispatches and encodes; it decides nothing.
    """

    async def unary(self, call: Call) -> Value:
        """Run a UNARY or UPLOAD call to its reply."""
        ...

    def stream(self, call: Call) -> AsyncIterator[Value]:
        """Run a SERVER_STREAM or BIDIRECTIONAL call; closing the iterator cancels it."""
        ...

    def unix_principal(self, uid: int | None) -> Principal:
        """The principal of a caller on a Unix socket; `uid` is None where a wire cannot see it."""
        ...

    def authenticate(self, bearer: str, *, counted: bool = True) -> Principal:
        """The principal of an API token. To be asked once for each call.

        :param counted: whether the call counts against the caller's rate.
        :raises BlixardError: UNAUTHENTICATED for one unknown, expired or revoked;
            RESOURCE_EXHAUSTED for one that calls too often.
        """
        ...

    def certified(self, certificate: bytes, *, counted: bool = True) -> Principal:
        """The principal of a certificate (DER) that TLS has verified; as `authenticate`.

        :raises BlixardError: as `authenticate`.
        """
        ...

    def ticket(self, principal: Principal, method_key: str, name: str) -> str:
        """A ticket that stands for the caller's token, in one call of a method for one VM.

        :raises BlixardError: FAILED_PRECONDITION for a caller without a token.
        """
        ...

    def redeem(self, ticket: str, method_key: str, name: str) -> Principal:
        """The principal of a ticket that is shown for this call. Errors: as `authenticate`."""
        ...

    def observe(self, wire: str, method_key: str, code: str) -> None:
        """A call ended with that code (transport.calls.Observer); what was denied is recorded."""
        ...

    def readiness(self) -> str:
        """Why the daemon is not ready, or an empty string when it is."""
        ...

    async def metrics_text(self, principal: Principal) -> bytes:
        """The metrics in Prometheus text format.

        :raises BlixardError: PERMISSION_DENIED where the principal may not read them.
        """
        ...
