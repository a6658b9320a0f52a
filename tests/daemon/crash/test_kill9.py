"""kill -9 of the daemon at random instants in a stream of concurrent writes.

``--seed`` repeats a run's drawing of writes and delays (the scheduler's part is not repeatable),
``BLIXARD_KILLS`` sets the number of instants of the long one.
"""

from __future__ import annotations

import asyncio
import os
import random
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.errors import BlixardError
from blixard.model.vm import VmState, WaitCondition
from blixard.state import codec
from blixard.state.machine import StateMachine
from tests.conftest import Daemons
from tests.daemon.crash.writers import Held, Key, Writer, observe
from tests.support.programs.daemon import AFTER_IMPORTS, DaemonProcess
from tests.support.raft.log_replay import replay_log
from tests.support.tasks import start_task

WRITERS = 6
SAMPLE, ALL = 20, 200
SNAPSHOT_ENTRIES = 150  # so that kills fall into snapshots and compactions too
STREAM_SECONDS = 0.3
IMAGE = ("base", "1")
# Planted faults: each batch is written only when the next one comes; results are forgotten.
WRITE_BEHIND = f"""{AFTER_IMPORTS}
import os
from blixard.consensus.storage import log
held = []
def behind(fd, data):
    if held:
        late, at, old = held.pop()
        os.pwrite(late, old, at)
        os.close(late)
    held.append((os.dup(fd), os.lseek(fd, 0, os.SEEK_CUR), data))
    os.lseek(fd, len(data), os.SEEK_CUR)
log.write_all = behind
"""
FORGETFUL = f"""{AFTER_IMPORTS}
from blixard.state import apply
apply.with_result = lambda state, command, outcome: state
"""


def recovered(daemon: DaemonProcess) -> StateMachine:
    """What the disk holds, read without the daemon."""
    return replay_log(daemon.data_dir / "raft", StateMachine())


def check_state(machine: StateMachine) -> None:
    """The tables agree with one another, and with their own snapshot."""
    state = machine.state
    assert {vm.name: vm.uuid for vm in state.vms.values()} == dict(state.vm_names.items())
    assert all(vm.uuid == uuid for uuid, vm in state.vms.items())
    assert sorted(state.result_order) == sorted(state.results)
    contents = {image.sha256 for image in state.images.values()}
    for vm in state.vms.values():
        assert vm.image_sha256 in contents
        assert vm.node in state.nodes
        assert vm.report.power_generation <= vm.power_generation
    assert codec.encode(codec.decode(codec.encode(state))) == codec.encode(state)


async def seen(client: AsyncClient) -> dict[Key, Held]:
    return observe(await client.list_vms(), await client.images(), await client.tokens())


async def cut_stream(daemon: DaemonProcess, writers: list[Writer], seconds: float) -> None:
    """Let the writers write for that long, then kill -9."""
    tasks = [start_task(writer.write_until_cut()) for writer in writers]
    await asyncio.sleep(seconds)  # not a wait for something: the random instant is the test
    await asyncio.to_thread(daemon.kill)
    await asyncio.gather(*tasks)


async def cut_start(daemon: DaemonProcess, seconds: float) -> None:
    """kill -9 in the middle of a start."""
    await asyncio.to_thread(daemon.launch)
    await asyncio.sleep(seconds)  # the random instant, again
    await asyncio.to_thread(daemon.kill)


async def check_all(daemon: DaemonProcess, writers: list[Writer]) -> None:
    async with AsyncClient(daemon.endpoint) as client:
        before = await seen(client)
        for writer in writers:
            writer.check(before)
        await asyncio.gather(*(writer.finish_and_repeat() for writer in writers))
        after = await seen(client)
        for writer in writers:
            writer.check(after)


async def check_converged(daemon: DaemonProcess) -> None:
    """In the end nothing is left over: domains and directories are those of the records."""
    async with AsyncClient(daemon.endpoint) as client:
        for vm in await client.list_vms():
            gone = vm.status.state is VmState.DELETING
            condition = WaitCondition.ABSENT if gone else WaitCondition(vm.power.value)
            await client.wait_vm(vm.spec.name, [condition], timeout_seconds=60)
        living = {vm.uuid for vm in await client.list_vms()}
    assert living
    assert {path.name for path in (daemon.data_dir / "vms").iterdir()} == living
    assert {path.stem for path in (daemon.data_dir / "fake").glob("*.json")} == living


async def kill_and_compare(
    daemons: Daemons, tmp_path: Path, kills: int, seed: int, prelude: str = ""
) -> None:
    print(f"{kills} kills; repeat with --seed={seed}")
    rng = random.Random(seed)
    settings = {"consensus.snapshot_every_entries": str(SNAPSHOT_ENTRIES)}
    daemon = daemons(settings=settings, prelude=prelude)
    await asyncio.to_thread(daemon.start)
    disk = tmp_path / "base.raw"
    disk.write_bytes(rng.randbytes(2**20))
    async with AsyncClient(daemon.endpoint) as client:
        image = (await client.upload_image(disk, *IMAGE)).image
    assert image is not None
    endpoints = (daemon.endpoint, daemon.grpc_endpoint)
    writers = [
        Writer(
            number, endpoints[number % 2], (":".join(IMAGE), image.sha256, image.size_bytes),
            random.Random(rng.random()),
        )
        for number in range(WRITERS)
    ]  # fmt: skip
    applied = cut_off = 0
    for _ in range(kills):
        await cut_stream(daemon, writers, rng.uniform(0, STREAM_SECONDS))
        cut_off += sum(writer.pending is not None for writer in writers)
        machine = await asyncio.to_thread(recovered, daemon)
        check_state(machine)
        assert machine.applied_index >= applied
        applied = machine.applied_index
        if rng.random() < 0.1:
            await cut_start(daemon, rng.uniform(0, 1))
        await asyncio.to_thread(daemon.start)
        await check_all(daemon, writers)
    await check_converged(daemon)
    acknowledged = sum(writer.acknowledged for writer in writers)
    print(f"{acknowledged} writes were acknowledged, {cut_off} were cut off, index {applied}")
    # The run must have been what it claims to be.
    assert acknowledged > 3 * kills
    assert cut_off > kills
    assert applied > SNAPSHOT_ENTRIES


def drawn_seed(config: pytest.Config) -> int:
    given = config.getoption("--seed")
    return random.SystemRandom().randrange(2**32) if given is None else int(given)


@pytest.mark.slow
async def test_what_was_acknowledged_survives_kill_9(
    daemons: Daemons, tmp_path: Path, pytestconfig: pytest.Config
) -> None:
    await kill_and_compare(daemons, tmp_path, SAMPLE, drawn_seed(pytestconfig))


@pytest.mark.slow
async def test_an_answer_before_the_write_is_found(daemons: Daemons, tmp_path: Path) -> None:
    # Where the kill falls decides what is seen first: an object without its last write, also under
    # one that was cut off, or an answer that is not remembered.
    found = r"acknowledged, but|never written|half of|another answer|not known as answered"
    with pytest.raises(AssertionError, match=found):  # the first kill that hits ends it
        await kill_and_compare(daemons, tmp_path, ALL, 1, WRITE_BEHIND)


@pytest.mark.slow
async def test_a_request_that_is_carried_out_twice_is_found(
    daemons: Daemons, tmp_path: Path
) -> None:
    with pytest.raises((AssertionError, BlixardError)):
        await kill_and_compare(daemons, tmp_path, SAMPLE, 1, FORGETFUL)


@pytest.mark.long
@pytest.mark.timeout(3600)
async def test_what_was_acknowledged_survives_200_times_kill_9(
    daemons: Daemons, tmp_path: Path, pytestconfig: pytest.Config
) -> None:
    kills = int(os.environ.get("BLIXARD_KILLS", ALL))
    await kill_and_compare(daemons, tmp_path, kills, drawn_seed(pytestconfig))
