"""The asynchronous client against an in-process node, over real sockets."""

from __future__ import annotations

import asyncio
import hashlib
import inspect
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.client.retry import RetryPolicy
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.syntax import request_id
from blixard.model.vm import Power, VmSpec, VmState, WaitCondition
from blixard.security import tokens
from blixard.transport.grpc.server import GrpcServer
from tests.client.conftest import QUICK
from tests.support import replies
from tests.support.api_node import BOOT_LOG, ApiNode

UNAVAILABLE = BlixardError(Code.UNAVAILABLE, "no leader")
SPEC = VmSpec(name="web1", image="tiny:1", vcpus=2, memory_mib=128)


@pytest.fixture(autouse=True)
async def image(cluster: ApiNode) -> None:
    await cluster.add_image("tiny")


@pytest.fixture(params=["http", "grpc"])
async def any_client(
    request: pytest.FixtureRequest, cluster: ApiNode, socket: str, tmp_path: Path
) -> AsyncIterator[AsyncClient]:
    server = GrpcServer(cluster)
    await server.listen_unix(tmp_path / "grpc.sock")
    endpoint = socket if request.param == "http" else f"grpc+unix://{tmp_path}/grpc.sock"
    async with AsyncClient(endpoint, retry=QUICK) as client:
        yield client
    await server.close(grace_seconds=0.0)


async def test_vm_lifecycle(any_client: AsyncClient) -> None:
    created = await any_client.create_vm(SPEC, power=Power.RUNNING)
    spec = created.spec  # the node fills in the defaults of the other fields
    given = VmSpec(name=spec.name, image=spec.image, vcpus=spec.vcpus, memory_mib=spec.memory_mib)
    assert (given, created.status.state) == (SPEC, VmState.CREATING)
    reply = await any_client.wait_vm("web1", [WaitCondition.RUNNING])
    assert reply.vm is not None and reply.vm.status.addresses == ("10.0.2.15",)
    assert [vm.spec.name for vm in await any_client.list_vms()] == ["web1"]
    assert (await any_client.vm("web1")).power is Power.RUNNING
    changed = await any_client.update_vm(VmSpec(name="web1", vcpus=4), update_mask=["vcpus"])
    assert (changed.spec.vcpus, changed.spec.memory_mib) == (4, 128)
    assert (await any_client.stop_vm("web1")).status.state is VmState.STOPPING
    assert (await any_client.delete_vm("web1", force=True)).status.state is VmState.DELETING
    assert (await any_client.wait_vm("web1", [WaitCondition.ABSENT])).vm is None


async def test_errors_arrive_unchanged(any_client: AsyncClient) -> None:
    with pytest.raises(BlixardError) as caught:
        await any_client.vm("web2")
    error = caught.value
    assert (error.code, error.field) == (Code.NOT_FOUND, "name")
    assert error.message == "there is no VM web2"


async def test_retries_reuse_the_request_id(any_client: AsyncClient, cluster: ApiNode) -> None:
    cluster.scripted = [UNAVAILABLE, UNAVAILABLE]
    await any_client.create_vm(SPEC)
    ids = {call.request_id for call in cluster.calls}
    assert (len(cluster.calls), len(ids)) == (3, 1)
    assert request_id.issued_at_ms(ids.pop()) > 1_700_000_000_000


async def test_each_logical_call_has_its_own_request_id(
    client: AsyncClient, cluster: ApiNode
) -> None:
    await client.create_vm(SPEC)
    await client.start_vm("web1")
    first, second = (call.request_id for call in cluster.calls)
    assert first != second


async def test_last_error_is_raised_when_retries_are_exhausted(
    client: AsyncClient, cluster: ApiNode
) -> None:
    cluster.scripted = [
        UNAVAILABLE,
        UNAVAILABLE,
        BlixardError(Code.UNAVAILABLE, "still none"),
        UNAVAILABLE,
    ]
    with pytest.raises(BlixardError, match="still none"):
        await client.start_vm("web1")
    assert len(cluster.calls) == 3


async def test_other_errors_are_not_retried(client: AsyncClient, cluster: ApiNode) -> None:
    cluster.scripted = [BlixardError(Code.DEADLINE_EXCEEDED, "outcome unknown")]
    with pytest.raises(BlixardError, match="outcome unknown"):
        await client.start_vm("web1")
    assert len(cluster.calls) == 1


async def test_retry_delay_beyond_the_deadline_is_not_awaited(
    socket: str, cluster: ApiNode
) -> None:
    cluster.scripted = [BlixardError(Code.UNAVAILABLE, "in an hour", retry_after=3600.0)] * 2
    async with AsyncClient(socket, timeout=5.0, retry=RetryPolicy(budget=1e9)) as client:
        with pytest.raises(BlixardError, match="in an hour"):
            await client.health()
    assert len(cluster.calls) == 1


async def test_absent_daemon_is_unavailable(tmp_path: Path) -> None:
    async with AsyncClient(f"unix://{tmp_path}/none.sock", retry=QUICK) as client:
        with pytest.raises(BlixardError) as caught:
            await client.health()
    assert caught.value.code is Code.UNAVAILABLE


async def test_console_ends_automatically_without_follow(
    any_client: AsyncClient, cluster: ApiNode
) -> None:
    await cluster.add_vm("web1")
    assert b"".join([data async for data in any_client.console("web1")]) == BOOT_LOG
    assert (
        b"".join([data async for data in any_client.console("web1", tail_bytes=7)]) == BOOT_LOG[-7:]
    )


async def test_closing_a_followed_console_cancels_it(
    any_client: AsyncClient, cluster: ApiNode
) -> None:
    await cluster.add_vm("web1")
    chunks = any_client.console("web1", follow=True)
    assert await anext(chunks) == BOOT_LOG
    await chunks.aclose()
    await asyncio.wait_for(cluster.cancelled.wait(), 60)


async def test_a_token_secret_never_leaves_the_client(
    client: AsyncClient, cluster: ApiNode
) -> None:
    text = await client.create_token("ci", Role.OPERATOR, ttl_seconds=60)
    presented = tokens.parse(text)
    stored = cluster.node.state.tokens[presented.id]
    assert stored.secret_sha256 == hashlib.sha256(presented.secret.encode()).hexdigest()
    assert presented.secret not in repr(cluster.calls)
    ttl_ms = stored.expires_at_ms - stored.created_at_ms
    assert (stored.name, stored.role, ttl_ms) == ("ci", Role.OPERATOR, 60_000)
    assert await client.create_token("cd", Role.OPERATOR) != text


async def test_status_and_images(client: AsyncClient) -> None:
    assert (await client.status()).images == 1
    assert (await client.image("tiny", version="1")).name == "tiny"
    assert [image.version for image in await client.images()] == ["1"]
    assert (await client.delete_image("tiny", "1")).changed
    assert (await client.health()).healthy


async def test_sharing_an_image_reports_progress(client: AsyncClient, cluster: ApiNode) -> None:
    cluster.answer("ShareVmImage", *replies.IMPORT_PROGRESS)
    items = [item async for item in client.share_image("/srv/x.raw", "x", "1")]
    assert [item.done_bytes for item in items] == [1024, 4096]
    assert items[-1].image is not None and items[-1].changed


async def test_fetching_an_image_reports_progress(client: AsyncClient, cluster: ApiNode) -> None:
    cluster.answer("FetchVmImage", *replies.IMPORT_PROGRESS)
    items = [item async for item in client.fetch_image("https://h/x.raw", "x", "1")]
    assert [item.done_bytes for item in items] == [1024, 4096]
    assert items[-1].image is not None and items[-1].changed


async def test_verifying_an_image_reports_progress_and_the_result(
    client: AsyncClient, cluster: ApiNode
) -> None:
    halfway = r.VerifyProgress(done_bytes=1, total_bytes=2)
    cluster.answer(
        "VerifyVmImage", halfway, r.VerifyProgress(done_bytes=2, total_bytes=2, done=True)
    )
    items = [item async for item in client.verify_image("x", "1")]
    assert [(item.done_bytes, item.done, item.problem) for item in items] == [
        (1, False, ""),
        (2, True, ""),
    ]


async def test_tls_endpoint_requires_a_token() -> None:
    with pytest.raises(BlixardError) as caught:
        AsyncClient("https://demo1:8001")
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "token")


NODE_ONLY_METHODS = {
    "ClusterService/JoinCluster",
    "ClusterService/RenewCertificate",
    "MemberService/RenewLease",
    "MemberService/GetPowerProgress",
    "NodeService/GetHardwareIds",
    "OperationService/AdmitMigration",
    "OperationService/CheckVmDisks",
    "OperationService/MeasureVm",
    "UsageService/GetLocalUsage",
    "UsageService/ListLocalUsage",
    "UsageService/GetRecentUsage",
    "UsageService/MeasureLocalDisks",
    "PoolService/CheckPoolPath",
    "PoolService/CheckCephPool",
    "MemberService/ReadState",
    "ProblemService/GetNodeObservations",
    "OperationService/ProbeMigration",
}
"""Methods that only nodes and joining hosts call, with keys that no client has."""


def test_every_api_method_has_a_typed_client_method() -> None:
    groups = [kind for kind in AsyncClient.__mro__ if kind is not object]
    source = "".join(inspect.getsource(group) for group in groups)
    from blixard.schema.methods import METHODS

    missing = {row.key for row in METHODS if f".{row.request.__name__}(" not in source}
    assert missing == NODE_ONLY_METHODS
