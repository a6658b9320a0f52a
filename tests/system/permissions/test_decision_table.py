"""Every transport makes the correct authorization decision for each principal, method and resource.

A real node authorizes each call. Its handlers are replaced with stubs, which report that the call
was allowed and whether the caller can see the resource. To cover a new transport, add it to
TRANSPORTS.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, aclosing, asynccontextmanager
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.device import DeviceClassSpec
from blixard.model.errors import BlixardError, Code
from blixard.model.network import NetworkSpec
from blixard.model.notification import NotificationTargetSpec, TargetType
from blixard.model.offsite import OffsiteCopySpec
from blixard.model.pool import PoolSpec
from blixard.model.pool_drivers import PoolDriver
from blixard.model.replicated.bmc import BmcSettings
from blixard.model.replicated.members import MemberRole
from blixard.model.requests import policies as g
from blixard.model.schedule import BackupScheduleSpec
from blixard.model.security_group import SecurityGroupSpec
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
from tests.support.clusters.in_process_node import InProcessNode, iter_chunks
from tests.support.security.certificates import certificates
from tests.support.security.member_certificates import authority
from tests.support.transport.inproc import InprocTransport
from tests.support.unix import short_directory
from tests.transport.quic import harness as quic

HOST = "127.0.0.1"
Connect = Callable[[str], Endpoint]
"""Connects with a token, or over a Unix socket if the token is empty."""


@asynccontextmanager
async def _inproc(dispatcher: Dispatcher, folder: Path) -> AsyncIterator[Connect]:
    def connect(token: str) -> Endpoint:
        principal = dispatcher.authenticate(token) if token else dispatcher.unix_principal(0)
        return InprocTransport(dispatcher, principal)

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
    pki = certificates()
    port = await server.listen_tls(HOST, 0, certificate=pki.server, key=pki.key)

    def connect(token: str) -> Endpoint:
        if not token:
            return GrpcClient.unix(folder / "grpc.sock")
        return GrpcClient.tls(HOST, port, token=token, ca=pki.ca)

    yield connect
    await server.close(0.5)


@asynccontextmanager
async def _quic(dispatcher: Dispatcher, folder: Path) -> AsyncIterator[Connect]:
    async with (
        quic.calling(authority().issue_client("ansible")) as engine,
        quic.serving(dispatcher) as node,
    ):
        yield lambda token: quic.client(engine, node.port, token=token)


TRANSPORTS: dict[str, Callable[[Dispatcher, Path], AbstractAsyncContextManager[Connect]]] = {
    "inproc": _inproc,
    "http": _http,
    "grpc": _grpc,
    "quic": _quic,
}
WITHOUT_SOCKETS = {"quic"}
"""The transports that have no Unix socket, and therefore always need a token."""


class Caller(NamedTuple):
    """The owner of a token. A caller without a role is a local user on the Unix socket."""

    role: Role | None
    tenants: tuple[str, ...] = ()
    delegated: bool = False


CALLERS = (
    Caller(None),
    *map(Caller, Role),
    *(Caller(role, ("acme",)) for role in Role if role is not Role.METRICS),
    *(Caller(role, ("acme",), delegated=True) for role in (Role.ADMIN, Role.AUDITOR)),
)
OWNERS = {"mine": "acme", "theirs": "default", "common": "shared", "absent": ""}
"""The tenant for each name of a VM, a volume and an image. Only images can be shared."""
SERVICES = ("VmService", "VolumeService", "VmImageService")
ALLOWED = "allowed; visible: "
POLICIES = """
forbid (principal, action == Action::"VmService/ExecInVm", resource)
when { resource.name == "mine" };
permit (principal, action == Action::"VmService/StartVm", resource)
when { principal.role == "viewer" };
"""
FIELD_VALUES: dict[str, Any] = {
    "version": "1",
    "new_name": "fresh",
    "domain": "foreign",
    "snapshot": "s",
    "owner": "alice",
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
"""Values that make a request valid, by field name."""
REQUEST_VALUES: dict[str, dict[str, Any]] = {
    "ResyncStateRequest": {"source": "n2"},
    "RebuildVmRequest": {"image": "common:1"},
    "AdoptUnusedDataRequest": {"spec": VmSpec()},
    "LocateMemberRequest": {"address": "127.0.0.1:1"},
    "CreateTokenRequest": {"role": Role.VIEWER},
    "SetMemberRoleRequest": {"role": MemberRole.LEARNER},
    "ResolveOperationRequest": {"host_is_off": True},
    "SetPoolRequest": {"spec": PoolSpec(name="fast", path="/nonexistent/fast")},
    "CheckCephPoolRequest": {
        "spec": PoolSpec(
            name="ceph",
            driver=PoolDriver.RBD,
            ceph_monitors=("127.0.0.1:1",),
            ceph_pool="vms",
            ceph_user="blixard",
        ),
        "ceph_key": "AQAAAAAAAAAAABAAAAAAAAAAAAAAAAAAAAAAAA==",
    },
    "SetOffsiteCopyRequest": {"spec": OffsiteCopySpec(name="far")},
    "SetBackupScheduleRequest": {"spec": BackupScheduleSpec(name="nightly")},
    "SetNetworkRequest": {"spec": NetworkSpec(name="backend")},
    "SetDeviceClassRequest": {"spec": DeviceClassSpec(name="gpu", ids=("10de:2236",))},
    "SetSecurityGroupRequest": {"spec": SecurityGroupSpec(name="web")},
    "SetNotificationTargetRequest": {
        "spec": NotificationTargetSpec(name="hook", type=TargetType.WEBHOOK)
    },
    "SetNodeBmcRequest": {
        "settings": BmcSettings(address="127.0.0.1", username="admin", system_uri="/redfish/v1/1")
    },
    "SetImageRulesRequest": {"update_mask": ("replicas",)},
    "SetPlacementRulesRequest": {"update_mask": ("strategy",)},
}
"""Further values for individual requests, by request type."""


class Environment(NamedTuple):
    """A node with stub handlers, and a token for each caller."""

    node: InProcessNode
    tokens: dict[Caller, str]


@pytest.fixture(params=["roles", "policies"])
async def env(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Environment]:
    """Runs each test with roles and tenants only, and again with additional policies."""
    node = InProcessNode(tmp_path)
    await node.start()
    for name, tenant in OWNERS.items():
        if tenant:
            await node.upload(name.encode() * 200, name=name, tenant=tenant)
    for name in ("mine", "theirs"):
        disks = (DiskSpec(volume=name, size_mib=1),)
        await node.apply(name, image="common", disks=disks, tenant=OWNERS[name])
    caller_tokens = {caller: await create_token(node, caller) for caller in CALLERS}
    if request.param == "policies":
        policy = g.SetPolicyRequest(name="night", text=POLICIES)
        await node.call("PolicyService/SetPolicy", policy)
    handlers = node.pipeline._handlers
    node.pipeline._handlers = {method.key: _stub_handler(method) for method in METHODS}
    yield Environment(node, caller_tokens)
    node.pipeline._handlers = handlers
    await node.stop()


async def create_token(node: InProcessNode, caller: Caller) -> str:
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


def _stub_handler(method: Method) -> Callable[..., Any]:
    def allowed_error(ctx: Any, request: Any) -> BlixardError:
        state, name = ctx.node_ctx.state, _name(request)
        visible = {
            "VmService": lambda: state.vm(name),
            "VolumeService": lambda: state.volumes.get(name),
            "VmImageService": lambda: state.images.get(f"{name}:1"),
        }.get(method.service, lambda: None)()
        return BlixardError(Code.FAILED_PRECONDITION, f"{ALLOWED}{visible is not None}")

    async def unary(ctx: Any, request: Any) -> Value:
        raise allowed_error(ctx, request)

    async def streaming(ctx: Any, request: Any) -> AsyncGenerator[Value, None]:
        raise allowed_error(ctx, request)
        yield

    return streaming if method.kind in {Kind.SERVER_STREAM, Kind.BIDIRECTIONAL} else unary


def _name(request: Any) -> str:
    spec = getattr(request, "spec", None)
    if "vm_name" in request.__struct_fields__:
        return str(request.vm_name)
    return str(getattr(request, "name", "") if spec is None else spec.name)


def request_for(method: Method, name: str) -> Value:
    """Build a valid request for a method, which names the resource if the method has one."""
    fields = method.request.__struct_fields__
    values = {key: value for key, value in FIELD_VALUES.items() if key in fields}
    if method.name == "CopyToVm":
        values["path"] = "/a/b"
    if "spec" in fields:
        image = "" if method.name == "AdoptVm" else "common"
        values["spec"] = VmSpec(name=name, image=image)
    values |= {key: name for key in ("name", "vm_name") if key in fields}
    if "tenant" in fields and method.service == "QuotaService":
        values["tenant"] = "acme"
    return method.request(**values | REQUEST_VALUES.get(method.request.__name__, {}))


LOCAL_ONLY = {Permission.CLUSTER_ENTER, Permission.VM_ALONE}


Decision = tuple[Code, str, str]


async def decision(endpoint: Endpoint, method: Method, request: Value) -> Decision:
    """Return the error of a call. Allowed calls fail too, in the stub handlers."""
    try:
        if method.kind in {Kind.SERVER_STREAM, Kind.BIDIRECTIONAL}:
            inputs = _no_inputs() if method.kind is Kind.BIDIRECTIONAL else None
            async with aclosing(endpoint.stream(method, request, inputs=inputs)) as items:
                async for _ in items:
                    pass
        else:
            body = iter_chunks(b"") if method.kind is Kind.UPLOAD else None
            await endpoint.unary(method, request, body=body)
    except BlixardError as error:
        # gRPC cannot identify the user of a Unix socket.
        return error.code, re.sub(r"unix:\S+", "unix:somebody", error.message), error.field
    raise AssertionError(f"{method.key} succeeded")


async def _no_inputs() -> AsyncIterator[Value]:
    for item in ():
        yield item


def expected_visibility(
    caller: Caller, method: Method, name: str, *, policies: bool
) -> bool | None:
    """Return whether the caller can see the resource, or None if the call must be denied."""
    permission, owner = Permission(method.permission), OWNERS[name]
    if permission not in BY_ROLE:
        return False if caller.role is None and permission in LOCAL_ONLY else None
    subject = _name(request_for(method, name)) if method.service in SERVICES else ""
    exists = bool(subject and owner) and (owner != "shared" or method.service == "VmImageService")
    visible = exists and (not caller.tenants or owner in {*caller.tenants, "shared"})
    if caller.role is None:
        return visible
    allowed = has_permission(caller.role, permission)
    # ApplyVm may start a VM for a viewer. Its other effects are denied later, by the handler.
    if policies and method.name in {"StartVm", "ApplyVm"} and caller.role is Role.VIEWER:
        allowed = True
    # The drill's request has a command, which needs the permission for ExecInVm.
    if policies and method.name in {"ExecInVm", "DrillVmBackup"} and name == "mine":
        allowed = False
    if caller.tenants:
        delegated = caller.delegated and method.key in delegation.DELEGATED_METHODS
        allowed = allowed and (permission in TENANT_PERMISSIONS or delegated)
        # A tenant may read and export a shared image, but not change it.
        read_only = permission is Permission.READ or method.name == "ExportVmImage"
        allowed = allowed and (owner != "shared" or not visible or read_only)
    return visible if allowed else None


@pytest.mark.slow
async def test_all_transports_make_the_expected_decision(
    env: Environment, pytestconfig: pytest.Config
) -> None:
    """With --long, every case runs over every transport.

    Otherwise the three network transports take turns, so that each transport still sees every
    method, but with different callers and resources.
    """
    node, caller_tokens = env
    mismatches, count = [], 0
    async with AsyncExitStack() as stack:
        folder = stack.enter_context(short_directory())
        connect = {
            transport: await stack.enter_async_context(open_(node.pipeline, folder))
            for transport, open_ in TRANSPORTS.items()
        }
        for offset, (caller, token) in enumerate(caller_tokens.items()):
            endpoints = {
                transport: make(token)
                for transport, make in connect.items()
                if token or transport not in WITHOUT_SOCKETS
            }
            for rotation, method in enumerate(METHODS, start=offset):
                names = OWNERS if method.service in SERVICES else ("absent",)
                for position, name in enumerate(names):
                    chosen = endpoints
                    if not pytestconfig.getoption("--long"):
                        selected = sorted(endpoints.keys() - {"inproc"})[
                            (rotation + position) % (len(endpoints) - 1)
                        ]
                        chosen = {
                            transport: endpoints[transport] for transport in ("inproc", selected)
                        }
                    call = request_for(method, name)
                    decisions = {
                        key: await decision(endpoint, method, call)
                        for key, endpoint in chosen.items()
                    }
                    wanted = expected_visibility(
                        caller, method, name, policies=bool(node.state.policies)
                    )
                    code, message, _ = next(iter(decisions.values()))
                    outcome = (
                        None if code is Code.PERMISSION_DENIED else message == f"{ALLOWED}True"
                    )
                    if (
                        len(set(decisions.values())) > 1
                        or outcome is not wanted
                        or not (outcome is None or message.startswith(ALLOWED))
                    ):
                        mismatches.append((caller, method.key, name, wanted, decisions))
                    count += len(decisions)
            for endpoint in endpoints.values():
                await endpoint.close()
    assert not mismatches, f"{len(mismatches)} of {count}: {mismatches[:10]}"
    assert count > 5000


async def test_unknown_token_is_rejected_on_every_transport(env: Environment) -> None:
    text, _ = tokens.mint(secrets.token_bytes)
    method, errors = METHODS[0], set()
    with short_directory() as folder:
        for open_ in TRANSPORTS.values():
            async with open_(env.node.pipeline, folder) as connect:
                try:
                    endpoint = connect(text)
                except BlixardError as error:
                    errors.add((error.code, error.message, error.field))
                    continue
                errors.add(await decision(endpoint, method, request_for(method, "mine")))
                await endpoint.close()
    assert errors == {(Code.UNAUTHENTICATED, "the token is unknown to this cluster", "")}
