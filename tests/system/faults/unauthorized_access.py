"""Unauthorized and revoked tokens, and leaks of secrets."""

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
from blixard.model.vm import VmSpec, WaitCondition
from blixard.schema.methods import METHODS, Effect, Kind, Method, method
from blixard.transport.endpoint import Endpoint
from tests.support.programs.daemon import DaemonProcess
from tests.support.samples import sample
from tests.support.tasks import start_task
from tests.support.transport import quic
from tests.system.faults.dual_transport import VM, DualCluster, dual
from tests.system.faults.environment import CheckFailed, require

MUTATING = tuple(rpc for rpc in METHODS if rpc.effect is not Effect.READ)
# Every role may create a sign-in link for itself, so the viewer asks for an admin's link.
ADMIN_LINK = r.CreateSignInLinkRequest(id="0" * 12, secret_sha256="0" * 64, role=Role.ADMIN)
SECRET_CHARACTERS_MIN = 40
ENDLESS: dict[str, Value] = {
    "ExecInVm": r.ExecInVmRequest(name=VM, command=("sh", "-c", "echo begun; sleep 50")),
    # The input produces output for both console streams. `force` is needed because the VM's node
    # may not have closed the previous transport's session yet.
    "OpenVmConsole": r.ConsoleInput(name=VM, data=b"\r", force=True),
    "ReadVmConsole": r.ReadVmConsoleRequest(name=VM, follow=True),
}


@dual
async def viewer_on_mutating(env: DualCluster) -> str:
    """a viewer's token on every mutating method, over HTTPS, gRPC and QUIC"""
    admin = env.clients["n1"]
    token = await admin.create_token(env.new_name(), Role.VIEWER)
    before = await _state(admin)
    async with _endpoints(env.cluster.daemons["n1"], token) as endpoints:
        for transport, endpoint in endpoints.items():
            await endpoint.unary(method("VmService", "ListVms"), r.ListVmsRequest(), timeout=60)
            for rpc in MUTATING:
                request = ADMIN_LINK if rpc.request is type(ADMIN_LINK) else sample(rpc.request)
                error = await _error(endpoint, rpc, request)
                code = None if error is None else error.code
                require(code is Code.PERMISSION_DENIED, f"{rpc.key} over {transport}: {error!r}")
    require(await _state(admin) == before, "something was changed")
    return f"{len(MUTATING)} methods over {', '.join(endpoints)}: permission_denied"


@dual
async def secrets_in_texts(env: DualCluster) -> str:
    """tokens, keys and passwords used correctly and wrongly, then searched for in all output"""
    admin, texts = env.clients["n1"], list[str]()
    good, revoked = [await admin.create_token(env.new_name(), Role.ADMIN) for _ in range(2)]
    await admin.revoke_token(revoked.split("_")[1])
    enrolment, _ = await admin.create_enrolment()
    wrong = good[:-8] + "AAAAAAAA"
    password = f"hunter2-{base64.b32encode(good.encode()).decode()[-20:]}"
    for name, daemon in env.cluster.daemons.items():
        for token in (good, revoked, wrong, enrolment, password):
            async with _endpoints(daemon, token) as endpoints:
                for endpoint in endpoints.values():
                    texts += [str(error) for error in await _misuse(endpoint, token, password)]
        texts.append(await _metrics(daemon))
        texts += [repr(event) async for event in env.clients[name].audit_events()]
        texts.append(repr(await env.clients[name].status()))
        texts.append(repr(await env.clients[name].transport_status()))
        texts.append(Path(f"/proc/{daemon.pid}/cmdline").read_text())
        texts.append(daemon.log)
    secrets = {f"the token {value[:8]}": value for value in (good, revoked, wrong, enrolment)}
    secrets = {what: value.split("_", 2)[2][:43] for what, value in secrets.items()}
    secrets |= {"a password": password} | _keys(env)
    for what, secret in secrets.items():
        for text in texts:
            position = text.find(secret)
            require(
                position < 0, f"{what} has leaked: {text[max(0, position - 300) : position]}..."
            )
    length = sum(map(len, texts)) // 1000
    return f"{len(secrets)} secrets are nowhere in {length} kB of logs, events, errors and metrics"


@dual
async def revoked_in_session(env: DualCluster) -> str:
    """a token revoked during a guest command and two console streams, on each transport"""
    admin, ended = env.clients["n1"], []
    await admin.wait_vm(VM, [WaitCondition.AGENT])
    for transport in ("HTTPS", "gRPC", "QUIC"):
        token = await admin.create_token(env.new_name(), Role.OPERATOR)
        # n1 authenticates against its local state, and the leader may have replied before n1
        # applied the new token. A linearizable read waits for that.
        await admin.tokens()
        async with _endpoints(env.cluster.daemons["n1"], token) as endpoints:
            calls = [await _start_stream(endpoints[transport], name) for name in ENDLESS]
            finished, _ = await asyncio.wait(calls, timeout=0.1)
            require(
                not finished, f"over {transport} a call ended before the revocation: {finished}"
            )
            await admin.revoke_token(token.split("_")[1])
            for name, error in zip(ENDLESS, await asyncio.gather(*calls), strict=True):
                code = None if error is None else error.code
                require(code is Code.UNAUTHENTICATED, f"{name} over {transport}: {error!r}")
        ended.append(transport)
    return f"{', '.join(ENDLESS)} over {', '.join(ended)}: ended with unauthenticated"


async def _start_stream(endpoint: Endpoint, name: str) -> asyncio.Task[BlixardError | None]:
    """Start one of the ENDLESS calls, and wait until it has delivered its first item."""
    started = asyncio.Event()
    call = start_task(_error(endpoint, method("VmService", name), ENDLESS[name], started))
    # Also wake up if the call ends, so that its error is reported instead of a timeout.
    call.add_done_callback(lambda _: started.set())
    await started.wait()
    if call.done():
        raise CheckFailed(f"{name} ended before the revocation: {call.result()!r}")
    return call


async def _misuse(endpoint: Endpoint, token: str, password: str) -> list[BlixardError]:
    """Make calls with secrets in the right and in the wrong fields."""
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
    rpcs = {rpc.request: rpc for rpc in METHODS}
    errors = [await _error(endpoint, rpcs[type(request)], request) for request in calls]
    return [error for error in errors if error is not None]


async def _error(
    endpoint: Endpoint, rpc: Method, request: Value, started: asyncio.Event | None = None
) -> BlixardError | None:
    """Return the error of a call of any kind, or None. A stream's first item sets `started`."""
    try:
        async with asyncio.timeout(60):
            if rpc.kind in (Kind.UNARY, Kind.UPLOAD):
                body = _bytes() if rpc.kind is Kind.UPLOAD else None
                await endpoint.unary(rpc, request, timeout=60, body=body)
            else:
                inputs = None
                if rpc.kind is Kind.BIDIRECTIONAL:
                    inputs = _no_input() if started is None else _idle_input()
                stream = endpoint.stream(rpc, request, timeout=60, inputs=inputs)
                async with aclosing(stream) as items:
                    async for _ in items:
                        if started is not None:
                            started.set()
    except BlixardError as error:
        return error
    return None


async def _bytes() -> AsyncIterator[bytes]:
    yield b"bytes"


async def _no_input() -> AsyncIterator[Value]:
    for none in ():
        yield none


async def _idle_input() -> AsyncIterator[Value]:
    await asyncio.Event().wait()
    yield r.ConsoleInput()


@asynccontextmanager
async def _endpoints(daemon: DaemonProcess, token: str) -> AsyncIterator[Mapping[str, Endpoint]]:
    """Connect to each listener that accepts tokens."""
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


def _keys(env: DualCluster) -> dict[str, str]:
    """Return one line of each private key and secret file of the nodes."""
    found = {}
    for name, daemon in env.cluster.daemons.items():
        for path in (daemon.data_dir / "pki").iterdir():
            with suppress(UnicodeDecodeError):
                _, _, private = path.read_text().partition("PRIVATE KEY-----")
                lines = (private or path.read_text()).splitlines()
                long_lines = [line for line in lines if len(line) >= SECRET_CHARACTERS_MIN]
                if private or path.suffix == ".key":
                    require(bool(long_lines), f"{path} has no line to look for")
                    found[f"{path.name} of {name}"] = long_lines[-1]
    return found


async def _state(client: AsyncClient) -> tuple[object, ...]:
    """Return everything that a call could have changed."""
    members = (await client.members()).members
    return (
        await client.list_vms(),
        tuple(await client.images()),
        await client.tokens(),
        tuple((member.name, member.votes, member.leads) for member in members),
    )


FAULTS = (viewer_on_mutating, revoked_in_session, secrets_in_texts)
