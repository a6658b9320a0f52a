"""Server logic shared by all transports: routing, authentication, deadlines, errors, metrics."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass

from blixard.aiokit.pacing import paced
from blixard.aiokit.turn_queue import Work
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, invalid
from blixard.observability.failed_requests import record_failure
from blixard.schema.methods import BY_KEY, Kind, Method
from blixard.security.principal import Principal
from blixard.services.base.call import Call, Dispatcher

Observer = Callable[[str, str, str, float], None]
"""Called for each finished call with (transport, ``Service/Method``, code, seconds).

The code is ``ok``, ``cancelled`` or a value of Code. A nonexistent method is reported as
``unknown``.
"""

OK = "ok"
CANCELLED = "cancelled"
UNKNOWN = "unknown"

_URGENT_METHODS = frozenset({"RenewLease", "HealthCheck"})
"""The calls between nodes that never wait behind requests. Health checks also compare clocks."""

_END = object()
_BEARER = "bearer "


@dataclass(frozen=True)
class Origin:
    """The caller, the caller's address and, for a forwarded call, the forwarding node."""

    principal: Principal
    forwarded_by: str = ""
    address: str = ""


def find_method(key: str) -> Method:
    """Look up ``Service/Method``.

    :raises BlixardError: NOT_FOUND, listing the alternatives.
    """
    method = BY_KEY.get(key)
    if method is None:
        service = key.split("/", 1)[0]
        method_names = sorted(m.name for m in BY_KEY.values() if m.service == service)
        alternatives = (
            f"{service} has {', '.join(method_names)}"
            if method_names
            else f"the services are {', '.join(sorted({m.service for m in BY_KEY.values()}))}"
        )
        raise BlixardError(Code.NOT_FOUND, f"there is no method {key[:200]!r}: {alternatives}")
    return method


def authenticate(
    dispatcher: Dispatcher, authorization: str | None, *, rate_limited: bool = True
) -> Principal:
    """Authenticate the value of an ``Authorization`` header.

    :raises BlixardError: UNAUTHENTICATED.
    """
    if not authorization:
        raise BlixardError(
            Code.UNAUTHENTICATED, "this endpoint requires a token: Authorization: Bearer blx_..."
        )
    if not authorization.lower().startswith(_BEARER):
        raise BlixardError(
            Code.UNAUTHENTICATED, "the Authorization header must have the format: Bearer blx_..."
        )
    return dispatcher.authenticate(authorization[len(_BEARER) :].strip(), rate_limited=rate_limited)


def check_has_role(principal: Principal) -> None:
    """Authorize access to endpoints that are not API methods: pages, health and reflection.

    :raises BlixardError: PERMISSION_DENIED if the caller has no role. Such a caller is only allowed
        to join the cluster.
    """
    if principal.role is None:
        raise BlixardError(
            Code.PERMISSION_DENIED,
            f"{principal.describe()} may only call ClusterService/JoinCluster",
        )


def deadline_after(seconds: float | None) -> float | None:
    """Return the deadline, on the running loop's clock, of a call that may take `seconds`."""
    return None if seconds is None else asyncio.get_running_loop().time() + seconds


def seconds_until(deadline: float | None) -> float | None:
    """Return the seconds left until a deadline, or None if there is no deadline.

    :raises BlixardError: DEADLINE_EXCEEDED if the deadline has passed.
    """
    if deadline is None:
        return None
    remaining = deadline - asyncio.get_running_loop().time()
    if remaining <= 0:
        raise BlixardError(Code.DEADLINE_EXCEEDED, "no time left for another attempt")
    return remaining


def check_body(method: Method, body: object | None) -> None:
    """Check that the call has a body if, and only if, the method is an upload.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    if method.kind is Kind.UPLOAD and body is None:
        raise invalid("body", f"{method.key} is an upload and requires a body")
    if method.kind is not Kind.UPLOAD and body is not None:
        raise invalid("body", f"{method.key} does not accept a body: only uploads do")


def check_inputs(method: Method, inputs: object | None) -> None:
    """Check that the call has inputs if, and only if, the method is bidirectional.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    if method.kind is Kind.BIDIRECTIONAL and inputs is None:
        raise invalid("inputs", f"{method.key} is bidirectional and requires an input stream")
    if method.kind is not Kind.BIDIRECTIONAL and inputs is not None:
        raise invalid(
            "inputs",
            f"{method.key} takes a single request: only bidirectional calls accept an input stream",
        )


async def run_unary(dispatcher: Dispatcher, call: Call) -> Value:
    """Dispatch a UNARY or UPLOAD call within its deadline.

    :raises BlixardError: the handler's error, DEADLINE_EXCEEDED, or INTERNAL for an unexpected
        exception.
    """
    async with _guard_call(call):
        if call.principal.kind == "node" and call.method.name in _URGENT_METHODS:
            return await dispatcher.unary(call)
        return await paced(dispatcher.unary(call), _work_of(call))


async def run_stream(dispatcher: Dispatcher, call: Call) -> AsyncGenerator[Value, None]:
    """Dispatch a SERVER_STREAM or BIDIRECTIONAL call within its deadline.

    Closing the generator closes the handler.

    :raises BlixardError: as `run_unary`.
    """
    items, work = dispatcher.stream(call), _work_of(call)

    async def next_item() -> object:
        return await anext(items, _END)

    try:
        while True:
            async with _guard_call(call):
                item = await paced(next_item(), work)
            if not isinstance(item, Value):
                return
            yield item
    finally:
        if isinstance(items, AsyncGenerator):
            await items.aclose()


def _work_of(call: Call) -> Work:
    return Work(call.principal.describe(), call.method.key)


@asynccontextmanager
async def _guard_call(call: Call) -> AsyncIterator[None]:
    limit = asyncio.timeout_at(call.deadline)
    try:
        async with limit:
            yield
    except BlixardError as error:
        record_failure(call.method.key, call.principal.describe(), error)
        raise
    except Exception as error:
        if isinstance(error, TimeoutError) and limit.expired():
            raise BlixardError(
                Code.DEADLINE_EXCEEDED, f"{call.method.key} did not finish before its deadline"
            ) from error
        import structlog  # noqa: PLC0415 - imported late to keep client startup fast

        log = structlog.get_logger(__name__)
        log.exception("call failed", method=call.method.key, request_id=call.request_id)
        raise BlixardError(
            Code.INTERNAL, f"{call.method.key} failed with an internal error: see the daemon's log"
        ) from error


@dataclass
class Outcome:
    """The result code of a call, as reported to the observer."""

    code: str = OK


@contextmanager
def observe_call(observer: Observer, transport: str, key: str) -> Iterator[Outcome]:
    """Time a call and report its outcome to `observer`, also if the caller disconnects."""
    outcome = Outcome()
    started = time.perf_counter()
    try:
        yield outcome
    except BlixardError as error:
        outcome.code = error.code.value
        raise
    except (asyncio.CancelledError, ConnectionError, GeneratorExit):
        outcome.code = CANCELLED
        raise
    except Exception:
        outcome.code = Code.INTERNAL.value
        raise
    finally:
        observer(transport, key, outcome.code, time.perf_counter() - started)


def null_observer(transport: str, method_key: str, code: str, seconds: float) -> None:
    """Ignore a finished call. This is the default observer."""
