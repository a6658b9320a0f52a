"""kill -9 of the daemon at random times during concurrent writes.

``--seed`` repeats a run's writes and delays, but not the operating system's scheduling.
``BLIXARD_KILLS`` sets the number of kills in the long test.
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
from tests.daemon.crash.writers import Key, ObjectState, Writer, observe
from tests.support.programs.daemon import AFTER_IMPORTS, DaemonProcess
from tests.support.raft.log_replay import replay_log
from tests.support.tasks import start_task

WRITERS = 6
FEW_KILLS, MANY_KILLS = 20, 200
SNAPSHOT_ENTRIES = 150  # so that kills also hit snapshots and compactions
STREAM_SECONDS = 0.3
IMAGE = ("base", "1")
# Injected faults: a batch is written only when the next batch arrives; results are not stored.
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
FORGET_RESULTS = f"""{AFTER_IMPORTS}
from blixard.state import apply
apply.with_result = lambda state, command, outcome: state
"""


def replay_from_disk(daemon: DaemonProcess) -> StateMachine:
    """Rebuild the state from the Raft log on disk, without the daemon."""
    return replay_log(daemon.data_dir / "raft", StateMachine())


def check_state(machine: StateMachine) -> None:
    """Check that the tables are consistent and survive encoding and decoding."""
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


async def observe_cluster(client: AsyncClient) -> dict[Key, ObjectState]:
    return observe(await client.list_vms(), await client.images(), await client.tokens())


async def kill_during_writes(daemon: DaemonProcess, writers: list[Writer], seconds: float) -> None:
    """Run the writers for `seconds`, then kill the daemon."""
    tasks = [start_task(writer.write_until_disconnected()) for writer in writers]
    await asyncio.sleep(seconds)  # kill at a random time
    await asyncio.to_thread(daemon.kill)
    await asyncio.gather(*tasks)


async def kill_during_startup(daemon: DaemonProcess, seconds: float) -> None:
    """Kill the daemon while it starts."""
    await asyncio.to_thread(daemon.launch)
    await asyncio.sleep(seconds)  # kill at a random time
    await asyncio.to_thread(daemon.kill)


async def check_all(daemon: DaemonProcess, writers: list[Writer]) -> None:
    async with AsyncClient(daemon.endpoint) as client:
        before = await observe_cluster(client)
        for writer in writers:
            writer.check(before)
        await asyncio.gather(*(writer.finish_and_repeat() for writer in writers))
        after = await observe_cluster(client)
        for writer in writers:
            writer.check(after)


async def check_converged(daemon: DaemonProcess) -> None:
    """Check that the domains and directories converge to the VM records, with no orphans."""
    async with AsyncClient(daemon.endpoint) as client:
        for vm in await client.list_vms():
            gone = vm.status.state is VmState.DELETING
            condition = WaitCondition.ABSENT if gone else WaitCondition(vm.power.value)
            await client.wait_vm(vm.spec.name, [condition], timeout_seconds=60)
        existing = {vm.uuid for vm in await client.list_vms()}
    assert existing
    assert {path.name for path in (daemon.data_dir / "vms").iterdir()} == existing
    assert {path.stem for path in (daemon.data_dir / "fake").glob("*.json")} == existing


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
    applied = interrupted = 0
    for _ in range(kills):
        await kill_during_writes(daemon, writers, rng.uniform(0, STREAM_SECONDS))
        interrupted += sum(writer.pending is not None for writer in writers)
        machine = await asyncio.to_thread(replay_from_disk, daemon)
        check_state(machine)
        assert machine.applied_index >= applied
        applied = machine.applied_index
        if rng.random() < 0.1:
            await kill_during_startup(daemon, rng.uniform(0, 1))
        await asyncio.to_thread(daemon.start)
        await check_all(daemon, writers)
    await check_converged(daemon)
    acknowledged = sum(writer.acknowledged for writer in writers)
    print(
        f"{acknowledged} writes were acknowledged, {interrupted} were interrupted, index {applied}"
    )
    # Check that the run did enough work to be meaningful.
    assert acknowledged > 3 * kills
    assert interrupted > kills
    assert applied > SNAPSHOT_ENTRIES


def choose_seed(config: pytest.Config) -> int:
    given = config.getoption("--seed")
    return random.SystemRandom().randrange(2**32) if given is None else int(given)


@pytest.mark.slow
async def test_acknowledged_writes_survive_kill_9(
    daemons: Daemons, tmp_path: Path, pytestconfig: pytest.Config
) -> None:
    await kill_and_compare(daemons, tmp_path, FEW_KILLS, choose_seed(pytestconfig))


@pytest.mark.long
@pytest.mark.slow
async def test_reply_before_the_log_write_is_detected(daemons: Daemons, tmp_path: Path) -> None:
    # The first symptom depends on when the kill happens: an object that lacks its last write
    # (possibly hidden by an interrupted write), or a forgotten result.
    found = r"acknowledged, but|never written|partial write|different reply|ID was forgotten"
    with pytest.raises(AssertionError, match=found):  # ends at the first detected loss
        await kill_and_compare(daemons, tmp_path, MANY_KILLS, 1, WRITE_BEHIND)


@pytest.mark.long
@pytest.mark.slow
async def test_request_that_is_applied_twice_is_detected(daemons: Daemons, tmp_path: Path) -> None:
    with pytest.raises((AssertionError, BlixardError)):
        await kill_and_compare(daemons, tmp_path, FEW_KILLS, 1, FORGET_RESULTS)


@pytest.mark.long
@pytest.mark.timeout(3600)
async def test_acknowledged_writes_survive_200_kills(
    daemons: Daemons, tmp_path: Path, pytestconfig: pytest.Config
) -> None:
    kills = int(os.environ.get("BLIXARD_KILLS", MANY_KILLS))
    await kill_and_compare(daemons, tmp_path, kills, choose_seed(pytestconfig))
