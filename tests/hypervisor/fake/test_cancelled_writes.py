"""A cancelled call creates no file after its caller has cleaned up."""

from __future__ import annotations

import asyncio
from pathlib import Path

from blixard.aiokit.tasks import cancel_and_wait
from blixard.hypervisor.fake import FakeBackend
from tests.support.simulation.loop import VirtualLoop, running_loop


def test_cancelled_write_creates_no_file_later(tmp_path: Path) -> None:
    path = tmp_path / "volume.qcow2"

    async def write(backend: FakeBackend) -> None:
        async with backend.write_disk(str(path), 1 << 20):
            pass

    async def cancel_and_clean_up() -> None:
        await (backend := FakeBackend(tmp_path / "fake")).open()
        running_loop().thread_delay_probability = 1
        task = running_loop().create_task(write(backend))
        await asyncio.sleep(0)
        await cancel_and_wait(task)
        path.unlink(missing_ok=True)
        await asyncio.sleep(1)
        await backend.close()

    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(cancel_and_clean_up())
    assert not path.exists()
