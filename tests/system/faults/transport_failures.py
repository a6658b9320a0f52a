"""Transports that fail during a call."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Awaitable
from contextlib import AsyncExitStack, aclosing
from pathlib import Path

from blixard.client.aio import AsyncClient
from blixard.client.blocking import Client
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.transport import TransportKind
from tests.support.clusters.daemons import Cluster
from tests.support.network.response_dropping_proxy import response_dropping_proxy
from tests.support.network.transport_partitions import TransportPartitions
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.tasks import start_task
from tests.support.waiting import until
from tests.system.faults.dual_transport import (
    GRPC,
    IROH,
    MIB,
    SETTINGS,
    TARGET,
    VM,
    Counters,
    DualCluster,
    dual,
    is_unanswered,
)
from tests.system.faults.environment import CheckFailed, require

CALLS = 60
EVERY_SECONDS = 0.005
TOKENS = 50
LARGE_BYTES = 32 * MIB


@dual
async def local_call_cut(env: DualCluster) -> str:
    """guest commands interrupted in every phase by a failure of the transport to their node"""
    message = []
    for kind in (GRPC, IROH):
        completed, cut = await _run_and_cut(env, kind)
        message.append(f"{kind}: {completed} answered and {cut} cut")
        env.partitions.heal()
        await env.wait_for_transport(kind)
    return f"none ran twice; {', '.join(message)}"


async def _run_and_cut(env: DualCluster, kind: TransportKind) -> tuple[int, int]:
    """Start a series of guest commands, and block the transport halfway through.

    Returns the numbers of completed and of interrupted calls.
    """
    client, started = env.client_using(kind), asyncio.Event()
    first = env.new_name()
    long_call = start_task(_run(client, first, "echo begun; sleep 30", started))
    await started.wait()
    calls = {}
    for number in range(CALLS):
        if number == CALLS // 2:
            env.partitions.block(TARGET, kind)
        name = env.new_name()
        calls[name] = start_task(_run(client, name, "echo begun; sleep 0.02; echo done"))
        await asyncio.sleep(EVERY_SECONDS)  # so that each call is in a different phase
    require(not await long_call, "the long command was not interrupted")
    outcomes = {name: await call for name, call in calls.items()}
    runs = env.counters.runs()
    require(runs[f"/{first}/sh"] == 1, f"{first} was run {runs[f'/{first}/sh']} times")
    for name, completed in outcomes.items():
        count = runs[f"/{name}/sh"]
        require(
            count == 1 if completed else count <= 1, f"{name} was run {count} times: {completed=}"
        )
    # Use a new call: under load, all earlier calls may have been sent before the failure was
    # detected.
    last = await _run(client, env.new_name(), "echo done")
    require(last, "calls did not fail over to the other transport")
    return sum(outcomes.values()), len(outcomes) - sum(outcomes.values()) + 1


async def _run(
    client: AsyncClient, name: str, text: str, started: asyncio.Event | None = None
) -> bool:
    """Run a guest command with a unique path, and return whether its exit status arrived."""
    exited = False
    try:
        async with aclosing(client.exec_vm(VM, [f"/{name}/sh", "-c", text])) as items:
            async for item in items:
                exited = item.exited
                if started is not None:
                    started.set()
    except BlixardError as error:
        require(error.code is Code.UNAVAILABLE, f"{name}: {error.code}: {error}")
        return False
    require(exited, f"{name} ended without an exit status")
    return True


@dual
async def response_lost(env: DualCluster) -> str:
    """a guest command whose caller loses the response and then the connection"""
    daemon, message = env.cluster.daemons["n1"], ""
    token = await env.clients["n1"].create_token(env.new_name(), Role.OPERATOR)
    for endpoint in (daemon.https_endpoint, daemon.grpc_tls_endpoint):
        scheme, _, address = endpoint.partition("://")
        name = env.new_name()
        async with (
            response_dropping_proxy(int(address.rpartition(":")[2])) as proxy,
            AsyncClient(
                f"{scheme}://127.0.0.1:{proxy.port}", token=token, ca_file=daemon.ca_file
            ) as client,  # this client retries calls that are safe to retry
        ):
            started = asyncio.Event()
            call = start_task(_run(client, name, "echo begun; sleep 1; echo done", started))
            await started.wait()
            proxy.drop_responses()
            proxy.heal()
            require(not await call, "the dropped response arrived")
            await client.health()
        count = env.counters.runs()[f"/{name}/sh"]
        require(count == 1, f"over {scheme} the command ran {count} times")
        message += f" {scheme}"
    return f"the command ran once, over{message}"


@dual
async def writes_cut(env: DualCluster) -> str:
    """changes forwarded to the leader while the transport to it fails"""
    for kind in (GRPC, IROH):
        await env.make_leader()
        await env.wait_for_transport(kind)
        names, calls = [env.new_name() for _ in range(CALLS)], []
        for number, name in enumerate(names):
            if number == CALLS // 2:
                env.partitions.block(TARGET, kind)
            calls.append(start_task(env.client_using(kind).create_token(name, Role.VIEWER)))
            await asyncio.sleep(EVERY_SECONDS)
        await asyncio.gather(*calls)
        counts = Counter(token.name for token in await env.client_using(kind).tokens())
        require(all(counts[name] == 1 for name in names), f"over {kind}: {counts}")
        env.partitions.heal()
    return f"{2 * CALLS} changes were acknowledged, and applied exactly once"


@dual
async def stream_cut(env: DualCluster) -> str:
    """an image exported through another node while the transport between the nodes fails"""
    source = _large_file(env)
    client, name, message = env.clients[TARGET], env.new_name(), ""
    await client.upload_image(source, name, "1")
    for kind in (GRPC, IROH):
        path = env.root / f"{env.new_name()}.raw"
        await env.wait_for_transport(kind)

        def block(*_: int, kind: TransportKind = kind) -> None:
            env.partitions.block(TARGET, kind)

        message = await _expect_error(
            env.client_using(kind).export_image(name, "1", path, progress=block)
        )
        require(not list(env.root.glob(f"*{path.name}*")), "a partial image remains")
        await env.client_using(kind).export_image(name, "1", path)
        require(path.read_bytes() == source.read_bytes(), "the exported image differs")
        env.partitions.heal()
    return f"no partial file remains, and a retry succeeds: {message}"


@dual
async def upload_cut(env: DualCluster) -> str:
    """a file copied to a guest on another node while the transport to that node fails"""
    source, message = _large_file(env), ""
    for kind in (GRPC, IROH):
        path = f"/tmp/{env.new_name()}"
        await env.wait_for_transport(kind)

        def block(sent: int, _: int, kind: TransportKind = kind) -> None:
            if sent > LARGE_BYTES / 2:  # the upload has reached the guest, but is incomplete
                env.partitions.block(TARGET, kind)

        client = env.client_using(kind)
        message = await _expect_error(client.copy_to_vm(source, VM, path, progress=block))
        require(env.counters.runs()[path] == 1, f"{env.counters.runs()[path]} copies were started")
        back = env.root / "back"
        await _expect_error(client.copy_from_vm(VM, path, back), Code.NOT_FOUND)
        await client.copy_to_vm(source, VM, path)
        await client.copy_from_vm(VM, path, back, overwrite=True)
        require(back.read_bytes() == source.read_bytes(), "the copied file differs")
        env.partitions.heal()
    return f"no partial file remains, and a retry succeeds: {message}"


def snapshot_cut() -> str:
    """a Raft snapshot sent to a joining node while the connections to that node fail"""
    with scratch_directory() as root:
        return asyncio.run(_snapshot_cut(root))


async def _snapshot_cut(root: Path) -> str:
    counters, names = Counters(root), [f"token{number}" for number in range(TOKENS)]

    def create_tokens(founder: DaemonProcess) -> None:
        with Client(founder.endpoint) as client:
            for name in names:
                client.create_token(name, Role.VIEWER)
        counters.hold()

    cluster = Cluster(
        root,
        size=2,
        settings=SETTINGS,
        network=TransportPartitions,
        prelude=counters.prelude,
        on_bootstrapped=create_tokens,
    )
    assert isinstance(cluster.network, TransportPartitions)
    async with AsyncExitStack() as stack:
        joining = start_task(stack.enter_async_context(cluster))
        for step in (1, 2):
            await until(
                lambda: counters.reached("snapshot", step),  # noqa: B023
                "no snapshot arrived",
                ignore=is_unanswered,
            )
            for kind in (GRPC, IROH):
                cluster.network.block(TARGET, kind)
            # Otherwise the step could finish before the node notices, and nothing would be
            # interrupted.
            await until(
                counters.has_no_sender,
                "the node did not notice the interruption",
                ignore=is_unanswered,
            )
            for kind in (GRPC, IROH):
                cluster.network.unblock(TARGET, kind)
            counters.release(step)
        counters.release()
        await joining
        async with AsyncClient(cluster.endpoint(TARGET)) as client:
            counts = Counter(token.name for token in await client.tokens())
    require(counts == Counter(names), f"the node has {counts}")
    require(counters.runs()["snapshot"] > 2, "the snapshot transfer was not interrupted")
    return f"the transfer was interrupted twice, and the node has all {TOKENS} changes"


def _large_file(env: DualCluster) -> Path:
    """Create a file that is large enough to interrupt its transfer."""
    path = env.root / "large.raw"
    path.write_bytes(random.Random(1).randbytes(LARGE_BYTES))
    return path


async def _expect_error(call: Awaitable[object], code: Code = Code.UNAVAILABLE) -> str:
    try:
        await call
    except BlixardError as error:
        require(error.code is code, f"{error.code}: {error}")
        return str(error)
    raise CheckFailed("the call succeeded")


FAULTS = (local_call_cut, response_lost, writes_cut, stream_cut, upload_cut, snapshot_cut)
