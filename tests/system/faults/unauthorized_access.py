"""Tokens that may not, and tokens and keys that must not be seen."""

from __future__ import annotations

import asyncio
import base64
from collections.abc import AsyncIterator, Mapping
from contextlib import aclosing, asynccontextmanager, suppress
from pathlib import Path

import aiohttp

from blixard.client.address import Credentials, parse
from blixard.client.aio import AsyncClient
from blixard.client.connect import open_wire
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import VmSpec
from blixard.schema.methods import METHODS, Effect, Kind, Method, method
from blixard.transport.endpoint import Endpoint
from tests.support.programs.daemon import DaemonProcess
from tests.support.samples import sample
from tests.support.tasks import start_task
from tests.support.transport import quic
from tests.system.faults.dual_transport import VM, Dual, dual
from tests.system.faults.environment import require

MUTATING = tuple(row for row in METHODS if row.effect is not Effect.READ)
SECRET_CHARACTERS_MIN = 40
ENDLESS: dict[str, Value] = {
    "ExecInVm": r.ExecInVmRequest(name=VM, command=("sh", "-c", "echo begun; sleep 50")),
    "OpenVmConsole": r.ConsoleInput(name=VM),
    "ReadVmConsole": r.ReadVmConsoleRequest(name=VM, follow=True),
}


@dual
async def viewer_on_mutating(here: Dual) -> str:
    """a viewer's token on every method that changes something, over HTTPS, gRPC and QUIC"""
    admin = here.clients["n1"]
    token = await admin.create_token(here.new_name(), Role.VIEWER)
    before = await _state(admin)
    async with _wires(here.cluster.daemons["n1"], token) as wires:
        for wire, endpoint in wires.items():
            await endpoint.unary(method("VmService", "ListVms"), r.ListVmsRequest(), timeout=60)
            for row in MUTATING:
                error = await _error(endpoint, row, sample(row.request))
                code = None if error is None else error.code
                require(code is Code.PERMISSION_DENIED, f"{row.key} over {wire}: {error!r}")
    require(await _state(admin) == before, "something was changed")
    return f"{len(MUTATING)} methods over {', '.join(wires)}: permission_denied"


@dual
async def secrets_in_texts(here: Dual) -> str:
    """tokens, keys and passwords, used well and badly, and then looked for in all that is told"""
    admin, told = here.clients["n1"], list[str]()
    good, revoked = [await admin.create_token(here.new_name(), Role.ADMIN) for _ in range(2)]
    await admin.revoke_token(revoked.split("_")[1])
    enrolment, _ = await admin.create_enrolment()
    wrong = good[:-8] + "AAAAAAAA"
    password = f"hunter2-{base64.b32encode(good.encode()).decode()[-20:]}"
    for name, daemon in here.cluster.daemons.items():
        for token in (good, revoked, wrong, enrolment, password):
            async with _wires(daemon, token) as wires:
                for endpoint in wires.values():
                    told += [str(error) for error in await _misuse(endpoint, token, password)]
        told.append(await _metrics(daemon))
        told += [repr(event) async for event in here.clients[name].audit_events()]
        told.append(repr(await here.clients[name].status()))
        told.append(repr(await here.clients[name].transport_status()))
        told.append(Path(f"/proc/{daemon.pid}/cmdline").read_text())
        told.append(daemon.log)
    secrets = {f"the token {one[:8]}": one for one in (good, revoked, wrong, enrolment)}
    secrets = {what: one.split("_", 2)[2][:43] for what, one in secrets.items()}
    secrets |= {"a password": password} | _keys(here)
    for what, secret in secrets.items():
        for text in told:
            at = text.find(secret)
            require(at < 0, f"{what} is told: {text[max(0, at - 300) : at]}...")
    length = sum(map(len, told)) // 1000
    return f"{len(secrets)} secrets are nowhere in {length} kB of logs, events, errors and metrics"


@dual
async def revoked_in_session(here: Dual) -> str:
    """a token revoked with a program, a console and a log under way, over HTTPS, gRPC and QUIC"""
    admin, ended = here.clients["n1"], []
    for wire in ("HTTPS", "gRPC", "QUIC"):
        token = await admin.create_token(here.new_name(), Role.OPERATOR)
        async with _wires(here.cluster.daemons["n1"], token) as wires:
            begun = [asyncio.Event() for _ in ENDLESS]
            calls = [
                start_task(_error(wires[wire], method("VmService", name), request, one))
                for (name, request), one in zip(ENDLESS.items(), begun, strict=True)
            ]
            await begun[0].wait()
            done, _ = await asyncio.wait(calls, timeout=0.1)
            require(not done, f"over {wire} a call ended before its time")
            await admin.revoke_token(token.split("_")[1])
            for name, error in zip(ENDLESS, await asyncio.gather(*calls), strict=True):
                code = None if error is None else error.code
                require(code is Code.UNAUTHENTICATED, f"{name} over {wire}: {error!r}")
        ended.append(wire)
    return f"{', '.join(ENDLESS)} over {', '.join(ended)}: ended with unauthenticated"


async def _misuse(endpoint: Endpoint, token: str, password: str) -> list[BlixardError]:
    """Calls with secrets where they belong and where they do not."""
    url = f"http://admin:{password}@127.0.0.1:1/disk.raw?token={password}"
    spec = VmSpec(name="no", image="missing", user_data=f"password: {password}")
    run = r.ExecInVmRequest(
        name=VM, command=("/none", password), stdin=password.encode(), environment={"P": password}
    )
    calls: tuple[Value, ...] = (
        r.ListVmsRequest(),
        r.GetVmStatusRequest(name="missing"),
        r.CreateVmRequest(spec=spec),
        r.FetchVmImageRequest(name="no", version="1", url=url),
        r.EnterClusterRequest(addresses=("127.0.0.1:1",), enrolment_token=token),
        r.RevokeTokenRequest(id="0" * 12),
        run,
    )
    rows = {row.request: row for row in METHODS}
    errors = [await _error(endpoint, rows[type(request)], request) for request in calls]
    return [error for error in errors if error is not None]


async def _error(
    endpoint: Endpoint, row: Method, request: Value, begun: asyncio.Event | None = None
) -> BlixardError | None:
    """How a call of any kind fails, if it does. `begun` is set by a stream's first item."""
    try:
        async with asyncio.timeout(60):
            if row.kind in (Kind.UNARY, Kind.UPLOAD):
                body = _bytes() if row.kind is Kind.UPLOAD else None
                await endpoint.unary(row, request, timeout=60, body=body)
            else:
                inputs = None
                if row.kind is Kind.BIDIRECTIONAL:
                    inputs = _nothing() if begun is None else _silence()
                stream = endpoint.stream(row, request, timeout=60, inputs=inputs)
                async with aclosing(stream) as items:
                    async for _ in items:
                        if begun is not None:
                            begun.set()
    except BlixardError as error:
        return error
    return None


async def _bytes() -> AsyncIterator[bytes]:
    yield b"bytes"


async def _nothing() -> AsyncIterator[Value]:
    for none in ():
        yield none


async def _silence() -> AsyncIterator[Value]:
    await asyncio.Event().wait()
    yield r.ConsoleInput()


@asynccontextmanager
async def _wires(daemon: DaemonProcess, token: str) -> AsyncIterator[Mapping[str, Endpoint]]:
    """The listeners that a token opens."""
    credentials = Credentials(token=token, ca_file=daemon.ca_file)
    https = open_wire(parse(daemon.https_endpoint), credentials)
    grpc = open_wire(parse(daemon.grpc_tls_endpoint), credentials)
    async with quic.quic_client(daemon, token=token) as over_quic:
        try:
            yield {"HTTPS": https, "gRPC": grpc, "QUIC": over_quic}
        finally:
            await https.close()
            await grpc.close()


async def _metrics(daemon: DaemonProcess) -> str:
    connector = aiohttp.UnixConnector(f"{daemon.run_dir}/api.sock")
    async with (
        aiohttp.ClientSession(connector=connector) as session,
        session.get("http://daemon/metrics") as page,
    ):
        return await page.text()


def _keys(here: Dual) -> dict[str, str]:
    """Something of each private key and secret file that the members have, as it is written."""
    found = {}
    for name, daemon in here.cluster.daemons.items():
        for path in (daemon.data_dir / "pki").iterdir():
            with suppress(UnicodeDecodeError):
                _, _, private = path.read_text().partition("PRIVATE KEY-----")
                lines = (private or path.read_text()).splitlines()
                long = [line for line in lines if len(line) >= SECRET_CHARACTERS_MIN]
                if private or path.suffix == ".key":
                    require(bool(long), f"{path} has no line to look for")
                    found[f"{path.name} of {name}"] = long[-1]
    return found


async def _state(client: AsyncClient) -> tuple[object, ...]:
    """Everything that a call could have changed."""
    members = (await client.members()).members
    return (
        await client.list_vms(),
        tuple(await client.images()),
        await client.tokens(),
        tuple((one.name, one.votes, one.leads) for one in members),
    )


FAULTS = (viewer_on_mutating, revoked_in_session, secrets_in_texts)
