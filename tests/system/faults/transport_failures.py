"""Transports that die in the middle of what is done over them."""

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
from tests.system.faults.dual_transport import (
    GRPC,
    IROH,
    MIB,
    SETTINGS,
    TARGET,
    VM,
    Dual,
    Tally,
    dual,
    until,
)
from tests.system.faults.environment import Harm, require

CALLS = 60
EVERY_SECONDS = 0.005
TOKENS = 50
LARGE_BYTES = 32 * MIB


@dual
async def local_call_cut(here: Dual) -> str:
    """programs run in a guest while the transport to its node dies, in every phase of the call"""
    said = []
    for kind in (GRPC, IROH):
        whole, cut = await _run_and_cut(here, kind)
        said.append(f"{kind}: {whole} answered and {cut} cut")
        here.doors.heal()
        await here.works(kind)
    return f"none was run twice; {', '.join(said)}"


async def _run_and_cut(here: Dual, kind: TransportKind) -> tuple[int, int]:
    """Run programs, one after the other's begin, and shut the door halfway: how many got through
    and how many did not."""
    client, under_way = here.asked(kind), asyncio.Event()
    first = here.new_name()
    long = start_task(_run(client, first, "echo begun; sleep 30", under_way))
    await under_way.wait()
    calls = {}
    for number in range(CALLS):
        if number == CALLS // 2:
            here.doors.block(TARGET, kind)
        name = here.new_name()
        calls[name] = start_task(_run(client, name, "echo begun; sleep 0.02; echo done"))
        await asyncio.sleep(EVERY_SECONDS)  # so that each is in another phase
    require(not await long, "a program ended before its time")
    ended = {name: await call for name, call in calls.items()}
    runs = here.tally.runs()
    require(runs[f"/{first}/sh"] == 1, f"{first} was run {runs[f'/{first}/sh']} times")
    for name, whole in ended.items():
        count = runs[f"/{name}/sh"]
        require(count == 1 if whole else count <= 1, f"{name} was run {count} times: {whole=}")
    # A new one: on a busy machine, even the last of those may have left before the cut was noticed.
    last = await _run(client, here.new_name(), "echo done")
    require(last, "with one transport dead, calls do not go over the other")
    return sum(ended.values()), len(ended) - sum(ended.values()) + 1


async def _run(
    client: AsyncClient, name: str, text: str, begun: asyncio.Event | None = None
) -> bool:
    """Run a program whose path is its own; whether it was told how that ended."""
    exited = False
    try:
        async with aclosing(client.exec_vm(VM, [f"/{name}/sh", "-c", text])) as items:
            async for item in items:
                exited = item.exited
                if begun is not None:
                    begun.set()
    except BlixardError as error:
        require(error.code is Code.UNAVAILABLE, f"{name}: {error.code}: {error}")
        return False
    require(exited, f"{name} ended without a word")
    return True


@dual
async def answer_lost(here: Dual) -> str:
    """a program run in a guest whose caller loses the answer, and then the connection"""
    daemon, said = here.cluster.daemons["n1"], ""
    token = await here.clients["n1"].create_token(here.new_name(), Role.OPERATOR)
    for endpoint in (daemon.https_endpoint, daemon.grpc_tls_endpoint):
        scheme, _, address = endpoint.partition("://")
        name = here.new_name()
        async with (
            response_dropping_proxy(int(address.rpartition(":")[2])) as proxy,
            AsyncClient(
                f"{scheme}://127.0.0.1:{proxy.port}", token=token, ca_file=daemon.ca_file
            ) as client,  # one that tries again what may be tried again
        ):
            begun = asyncio.Event()
            call = start_task(_run(client, name, "echo begun; sleep 1; echo done", begun))
            await begun.wait()
            proxy.drop_responses()
            proxy.heal()
            require(not await call, "an answer came that was lost")
            await client.health()
        count = here.tally.runs()[f"/{name}/sh"]
        require(count == 1, f"over {scheme} it was run {count} times")
        said += f" {scheme}"
    return f"it was run once, over{said}"


@dual
async def writes_cut(here: Dual) -> str:
    """changes decided by another member while the transport to it dies"""
    for kind in (GRPC, IROH):
        await here.lead()
        await here.works(kind)
        names, calls = [here.new_name() for _ in range(CALLS)], []
        for number, name in enumerate(names):
            if number == CALLS // 2:
                here.doors.block(TARGET, kind)
            calls.append(start_task(here.asked(kind).create_token(name, Role.VIEWER)))
            await asyncio.sleep(EVERY_SECONDS)
        await asyncio.gather(*calls)
        there = Counter(token.name for token in await here.asked(kind).tokens())
        require(all(there[name] == 1 for name in names), f"over {kind}: {there}")
        here.doors.heal()
    return f"{2 * CALLS} changes were answered, and made once"


@dual
async def stream_cut(here: Dual) -> str:
    """an image fetched from another member while the transport to it dies"""
    source = _large(here)
    client, name, said = here.clients[TARGET], here.new_name(), ""
    await client.upload_image(source, name, "1")
    for kind in (GRPC, IROH):
        path = here.root / f"{here.new_name()}.raw"
        await here.works(kind)

        def shut(*_: int, kind: TransportKind = kind) -> None:
            here.doors.block(TARGET, kind)

        said = await _refused(here.asked(kind).export_image(name, "1", path, progress=shut))
        require(not list(here.root.glob(f"*{path.name}*")), "half an image is left")
        await here.asked(kind).export_image(name, "1", path)
        require(path.read_bytes() == source.read_bytes(), "another image")
        here.doors.heal()
    return f"nothing is left, and the next call gets it: {said}"


@dual
async def upload_cut(here: Dual) -> str:
    """a file put into a guest on another member while the transport to it dies"""
    source, said = _large(here), ""
    for kind in (GRPC, IROH):
        path = f"/tmp/{here.new_name()}"
        await here.works(kind)

        def shut(sent: int, _: int, kind: TransportKind = kind) -> None:
            if sent > LARGE_BYTES / 2:  # it has got there, and is not whole yet
                here.doors.block(TARGET, kind)

        client = here.asked(kind)
        said = await _refused(client.copy_to_vm(source, VM, path, progress=shut))
        require(here.tally.runs()[path] == 1, f"{here.tally.runs()[path]} files were begun")
        back = here.root / "back"
        await _refused(client.copy_from_vm(VM, path, back), Code.NOT_FOUND)
        await client.copy_to_vm(source, VM, path)
        await client.copy_from_vm(VM, path, back, overwrite=True)
        require(back.read_bytes() == source.read_bytes(), "another file")
        here.doors.heal()
    return f"nothing is left, and the next call puts it there: {said}"


def snapshot_cut() -> str:
    """the cluster's state sent to a member that joins while the connections to it die"""
    with scratch_directory() as root:
        return asyncio.run(_snapshot_cut(root))


async def _snapshot_cut(root: Path) -> str:
    tally, names = Tally(root), [f"token{number}" for number in range(TOKENS)]

    def fill(founder: DaemonProcess) -> None:
        with Client(founder.endpoint) as client:
            for name in names:
                client.create_token(name, Role.VIEWER)
        tally.hold()

    cluster = Cluster(
        root,
        size=2,
        settings=SETTINGS,
        network=TransportPartitions,
        prelude=tally.prelude,
        on_bootstrapped=fill,
    )
    assert isinstance(cluster.network, TransportPartitions)
    async with AsyncExitStack() as stack:
        joining = start_task(stack.enter_async_context(cluster))
        for step in (1, 2):
            await until(lambda: tally.reached("snapshot", step), "no snapshot came")  # noqa: B023
            for kind in (GRPC, IROH):
                cluster.network.block(TARGET, kind)
            # Else the step may end before the member has noticed, and nothing was cut off.
            await until(tally.cut_off, "the member still waits for its sender")
            for kind in (GRPC, IROH):
                cluster.network.unblock(TARGET, kind)
            tally.release(step)
        tally.release()
        await joining
        async with AsyncClient(cluster.endpoint(TARGET)) as client:
            there = Counter(token.name for token in await client.tokens())
    require(there == Counter(names), f"it has {there}")
    require(tally.runs()["snapshot"] > 2, "it came in one go")
    return f"it was cut off twice, and has all {TOKENS} changes"


def _large(here: Dual) -> Path:
    """A file that takes a while."""
    path = here.root / "large.raw"
    path.write_bytes(random.Random(1).randbytes(LARGE_BYTES))
    return path


async def _refused(call: Awaitable[object], code: Code = Code.UNAVAILABLE) -> str:
    try:
        await call
    except BlixardError as error:
        require(error.code is code, f"{error.code}: {error}")
        return str(error)
    raise Harm("it went through")


FAULTS = (local_call_cut, answer_lost, writes_cut, stream_cut, upload_cut, snapshot_cut)
