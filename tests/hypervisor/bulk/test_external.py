"""A program that copies a disk is paused while it is ahead of the budget."""

from __future__ import annotations

from pathlib import Path

from blixard.hypervisor.bulk.budget import BulkBudget, JobKind
from blixard.hypervisor.bulk.external import run_copy_program
from blixard.security.sandbox import Limits, Sandbox, fd_path
from tests.support.tasks import start_task
from tests.support.waiting import until


async def test_program_is_stopped_until_the_rate_allows_its_output(tmp_path: Path) -> None:
    budget, (output, gate) = BulkBudget(4096), (tmp_path / "output", tmp_path / "pid")

    def is_stopped() -> bool:
        pid = gate.read_text().strip() if gate.exists() else ""
        return bool(pid) and ") T " in Path(f"/proc/{pid}/stat").read_text()

    with output.open("wb") as file:
        fd = file.fileno()
        script = (
            f"echo $$ >{gate}; head -c 1M /dev/urandom >{fd_path(fd)}; "
            f"while test -e {gate}; do sleep 0.05; done"
        )
        async with budget.job(JobKind.CLONE):
            running = start_task(
                run_copy_program(
                    Sandbox(None),
                    "sh",
                    ("-c", script),
                    fds=(fd,),
                    limits=Limits(processes=1 << 12),
                    output_fd=fd,
                )
            )
            await until(is_stopped, "the program is stopped")
            gate.unlink()
            budget.rate.bytes_per_second = 0
            assert (await running).status == 0
