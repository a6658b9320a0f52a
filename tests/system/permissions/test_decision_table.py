"""Principal x method x resource x wire: the same decision on every wire, and the right one.

    pytest tests/system/permissions

A real node judges each call; only what would then be done is replaced by saying so, and whether the
caller sees what the call is about. A further wire is one more line of WIRES.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, aclosing, asynccontextmanager
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from blixard.model import governing_requests as g
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.member import MemberRole
from blixard.model.schedule import BackupScheduleSpec
from blixard.model.vm import DiskSpec, VmSpec, WaitCondition
from blixard.schema.methods import METHODS, Kind, Method
from blixard.security import enrolment, tokens
from blixard.security.policy import BY_ROLE, TENANT_PERMISSIONS, Permission, has_permission
from blixard.services.access import delegation
from blixard.services.base.call import Dispatcher
from blixard.transport.endpoint import Endpoint
from blixard.transport.grpc import GrpcClient, GrpcServer
from blixard.transport.http.client import HttpClient
from blixard.transport.http.server import HttpServer
from blixard.transport.inproc import InprocTransport
from tests.support.clusters.in_process_node import InProcessNode, iter_chunks
from tests.support.security.certificates import certificates
from tests.support.security.member_certificates import authority
from tests.support.unix import short_directory
from tests.transport.quic import harness as quic

HOST = "127.0.0.1"
Connect = Callable[[str], Endpoint]
"""From a token to an endpoint; without one, by a Unix socket."""


@asynccontextmanager
async def _inproc(dispatcher: Dispatcher, folder: Path) -> AsyncIterator[Connect]:
    def connect(token: str) -> Endpoint:
        who = dispatcher.authenticate(token) if token else dispatcher.unix_principal(0)
        return InprocTransport(dispatcher, who)

    yield connect


@asynccontextmanager
async def _http(dispatcher: Dispatcher, folder: Path) -> AsyncIterator[Connect]:
    server = HttpServer(dispatcher)
    await server.listen_unix(folder / "api.sock")
    port = await server.listen_tls(HOST, 0, certificates().server_context())

    def connect(token: str) -> Endpoint:
        if not token:
            return HttpClient.unix(folder / "api.sock")
        return HttpClient.tls(HOST, port, token=token, ca=certificates().client_context())

    yield connect
    await server.close(0.5)


@asynccontextmanager
async def _grpc(dispatcher: Dispatcher, folder: Path) -> AsyncIterator[Connect]:
    server = GrpcServer(dispatcher)
    await server.listen_unix(folder / "grpc.sock")
    own = certificates()
    port = await server.listen_tls(HOST, 0, certificate=own.server, key=own.key)

    def connect(token: str) -> Endpoint:
        if not token:
            return GrpcClient.unix(folder / "grpc.sock")
        return GrpcClient.tls(HOST, port, token=token, ca=own.ca)

    yield connect
    await server.close(0.5)


@asynccontextmanager
async def _quic(dispatcher: Dispatcher, folder: Path) -> AsyncIterator[Connect]:
    async with (
        quic.calling(authority().issue_client("ansible")) as engine,
        quic.serving(dispatcher) as node,
    ):
        yield lambda token: quic.client(engine, node.port, token=token)


WIRES: dict[str, Callable[[Dispatcher, Path], AbstractAsyncContextManager[Connect]]] = {
    "inproc": _inproc,
    "http": _http,
    "grpc": _grpc,
    "quic": _quic,
}
WITHOUT_SOCKETS = {"quic"}
"""The wires that nobody uses from the host itself, without a token."""


class Caller(NamedTuple):
    """Whose token it is; without a role, somebody on the host itself."""

    role: Role | None
    tenants: tuple[str, ...] = ()
    delegated: bool = False


CALLERS = (
    Caller(None),
    *map(Caller, Role),
    *(Caller(role, ("acme",)) for role in Role if role is not Role.METRICS),
    *(Caller(role, ("acme",), delegated=True) for role in (Role.ADMIN, Role.AUDITOR)),
)
THINGS = {"mine": "acme", "theirs": "default", "common": "shared", "absent": ""}
"""Names of a VM, a volume and an image each, and whose they are; VMs and volumes are not shared."""
SERVICES = ("VmService", "VolumeService", "VmImageService")
MAY = "may; sees it: "
POLICIES = """
forbid (principal, action == Action::"VmService/ExecInVm", resource)
when { resource.name == "mine" };
permit (principal, action == Action::"VmService/StartVm", resource)
when { principal.role == "viewer" };
"""
FILL: dict[str, Any] = {
    "version": "1",
    "new_name": "fresh",
    "domain": "foreign",
    "snapshot": "s",
    "volume": "fresh",
    "size_mib": 2,
    "command": ("true",),
    "path": "/a",
    "url": "https://images.example/a",
    "sha256": "ab" * 32,
    "secret_sha256": "ab" * 32,
    "id": "0123456789ab",
    "timeout_seconds": 1,
    "on": ("*",),
    "conditions": (WaitCondition.RUNNING,),
    "text": "permit (principal, action, resource);",
    "address": "127.0.0.1:1",
    "addresses": ("127.0.0.1:1",),
    "enrolment_token": enrolment.mint(secrets.token_bytes, "ab" * 32)[0],
}
"""What requests need beside a name to be good ones."""
ONE: dict[str, dict[str, Any]] = {
    "LocateMemberRequest": {"address": "127.0.0.1:1"},
    "CreateTokenRequest": {"role": Role.VIEWER},
    "SetMemberRoleRequest": {"role": MemberRole.LEARNER},
    "ResolveOperationRequest": {"host_is_off": True},
    "SetBackupScheduleRequest": {"spec": BackupScheduleSpec(name="nightly")},
    "SetImageRulesRequest": {"update_mask": ("replicas",)},
    "SetPlacementRulesRequest": {"update_mask": ("strategy",)},
}
"""What one request needs, by its name."""


class Scene(NamedTuple):
    """A node that judges, and says what it would do; and a token for each caller."""

    node: InProcessNode
    tokens: dict[Caller, str]


@pytest.fixture(params=["roles", "policies"])
async def scene(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Scene]:
    """With the roles and tenants alone, and with policies beside them."""
    node = InProcessNode(tmp_path)
    await node.start()
    for name, tenant in THINGS.items():
        if tenant:
            await node.upload(name.encode() * 200, name=name, tenant=tenant)
    for name in ("mine", "theirs"):
        disks = (DiskSpec(volume=name, size_mib=1),)
        await node.apply(name, image="common", disks=disks, tenant=THINGS[name])
    found = {caller: await token_of(node, caller) for caller in CALLERS}
    if request.param == "policies":
        policy = g.SetPolicyRequest(name="night", text=POLICIES)
        await node.call("PolicyService/SetPolicy", policy)
    handlers = node.pipeline._handlers
    node.pipeline._handlers = {method.key: _verdict(method) for method in METHODS}
    yield Scene(node, found)
    node.pipeline._handlers = handlers
    await node.stop()


async def token_of(node: InProcessNode, caller: Caller) -> str:
    if caller.role is None:
        return ""
    text, stored = tokens.mint(secrets.token_bytes)
    request = r.CreateTokenRequest(
        id=stored.id,
        name=" ".join(("caller", caller.role, *caller.tenants, *["delegated"] * caller.delegated)),
        role=caller.role,
        secret_sha256=stored.secret_sha256,
        tenants=caller.tenants,
        delegated=caller.delegated,
    )
    await node.call("TokenService/CreateToken", request)
    return text


def _verdict(method: Method) -> Callable[..., Any]:
    def say(ctx: Any, request: Any) -> BlixardError:
        state, name = ctx.node_ctx.state, _name(request)
        seen = {
            "VmService": lambda: state.vm(name),
            "VolumeService": lambda: state.volumes.get(name),
            "VmImageService": lambda: state.images.get(f"{name}:1"),
        }.get(method.service, lambda: None)()
        return BlixardError(Code.FAILED_PRECONDITION, f"{MAY}{seen is not None}")

    async def one(ctx: Any, request: Any) -> Value:
        raise say(ctx, request)

    async def several(ctx: Any, request: Any) -> AsyncGenerator[Value, None]:
        raise say(ctx, request)
        yield

    return several if method.kind in {Kind.SERVER_STREAM, Kind.BIDIRECTIONAL} else one


def _name(request: Any) -> str:
    spec = getattr(request, "spec", None)
    if "vm_name" in request.__struct_fields__:
        return str(request.vm_name)
    return str(getattr(request, "name", "") if spec is None else spec.name)


def request_for(method: Method, name: str) -> Value:
    """A good request of a method, about a thing where it is about one."""
    fields = method.request.__struct_fields__
    values = {key: value for key, value in FILL.items() if key in fields}
    if method.name == "CopyToVm":
        values["path"] = "/a/b"
    if "spec" in fields:
        image = "" if method.name == "AdoptVm" else "common"
        values["spec"] = VmSpec(name=name, image=image)
    values |= {key: name for key in ("name", "vm_name") if key in fields}
    if "tenant" in fields and method.service == "QuotaService":
        values["tenant"] = "acme"
    return method.request(**values | ONE.get(method.request.__name__, {}))


ON_THE_HOST = {Permission.CLUSTER_ENTER, Permission.VM_ALONE}


Decision = tuple[Code, str, str]


async def decision(endpoint: Endpoint, method: Method, request: Value) -> Decision:
    """What a call is answered: always an error, for nothing is done here."""
    try:
        if method.kind in {Kind.SERVER_STREAM, Kind.BIDIRECTIONAL}:
            inputs = _none() if method.kind is Kind.BIDIRECTIONAL else None
            async with aclosing(endpoint.stream(method, request, inputs=inputs)) as items:
                async for _ in items:
                    pass
        else:
            body = iter_chunks(b"") if method.kind is Kind.UPLOAD else None
            await endpoint.unary(method, request, body=body)
    except BlixardError as error:
        # gRPC does not see who is on the other side of a Unix socket.
        return error.code, re.sub(r"unix:\S+", "unix:somebody", error.message), error.field
    raise AssertionError(f"{method.key} was carried out")


async def _none() -> AsyncIterator[Value]:
    for item in ():
        yield item


def expected(caller: Caller, method: Method, name: str, *, policies: bool) -> bool | None:
    """Whether the caller sees what the call is about; None where it is refused."""
    permission, owner = Permission(method.permission), THINGS[name]
    if permission not in BY_ROLE:
        return False if caller.role is None and permission in ON_THE_HOST else None
    about = _name(request_for(method, name)) if method.service in SERVICES else ""
    there = bool(about and owner) and (owner != "shared" or method.service == "VmImageService")
    seen = there and (not caller.tenants or owner in {*caller.tenants, "shared"})
    if caller.role is None:
        return seen
    may = has_permission(caller.role, permission)
    # ApplyVm may start a VM for them: what else it would do, is refused when that is decided.
    if policies and method.name in {"StartVm", "ApplyVm"} and caller.role is Role.VIEWER:
        may = True
    if policies and method.name == "ExecInVm" and name == "mine":
        may = False
    if caller.tenants:
        delegated = caller.delegated and method.key in delegation.DELEGATED_METHODS
        may = may and (permission in TENANT_PERMISSIONS or delegated)
        # A shared image is theirs to look at and to have, not to change.
        harmless = permission is Permission.READ or method.name == "ExportVmImage"
        may = may and (owner != "shared" or not seen or harmless)
    return seen if may else None


@pytest.mark.slow
async def test_every_wire_decides_alike_and_right(
    scene: Scene, pytestconfig: pytest.Config
) -> None:
    """A long run asks everything over every wire; else the three with a network take turns, so that
    each is asked everything, but for another caller or of another thing.
    """
    node, found = scene
    wrong, count = [], 0
    async with AsyncExitStack() as stack:
        folder = stack.enter_context(short_directory())
        connect = {
            wire: await stack.enter_async_context(open_(node.pipeline, folder))
            for wire, open_ in WIRES.items()
        }
        for at, (caller, token) in enumerate(found.items()):
            ends = {
                wire: make(token)
                for wire, make in connect.items()
                if token or wire not in WITHOUT_SOCKETS
            }
            for turn, method in enumerate(METHODS, start=at):
                names = THINGS if method.service in SERVICES else ("absent",)
                for place, name in enumerate(names):
                    chosen = ends
                    if not pytestconfig.getoption("--long"):
                        one = sorted(ends.keys() - {"inproc"})[(turn + place) % (len(ends) - 1)]
                        chosen = {wire: ends[wire] for wire in ("inproc", one)}
                    call = request_for(method, name)
                    decided = {w: await decision(end, method, call) for w, end in chosen.items()}
                    right = expected(caller, method, name, policies=bool(node.state.policies))
                    code, message, _ = next(iter(decided.values()))
                    said = None if code is Code.PERMISSION_DENIED else message == f"{MAY}True"
                    if (
                        len(set(decided.values())) > 1
                        or said is not right
                        or not (said is None or message.startswith(MAY))
                    ):
                        wrong.append((caller, method.key, name, right, decided))
                    count += len(decided)
            for end in ends.values():
                await end.close()
    assert not wrong, f"{len(wrong)} of {count}: {wrong[:10]}"
    assert count > 5000


async def test_who_is_unknown_is_refused_on_every_wire(scene: Scene) -> None:
    text, _ = tokens.mint(secrets.token_bytes)
    method, said = METHODS[0], set()
    with short_directory() as folder:
        for open_ in WIRES.values():
            async with open_(scene.node.pipeline, folder) as connect:
                try:
                    end = connect(text)
                except BlixardError as error:
                    said.add((error.code, error.message, error.field))
                    continue
                said.add(await decision(end, method, request_for(method, "mine")))
                await end.close()
    assert said == {(Code.UNAUTHENTICATED, "the token is unknown here", "")}
