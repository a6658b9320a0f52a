"""The files of a support archive are bounded, and a failing source is reported."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.model.errors import BlixardError, Code
from blixard.observability import diagnostics
from blixard.observability.diagnostics import FILE_BYTES_MAX, Diagnostics
from blixard.observability.failed_requests import REQUESTS_PER_CODE, recent_failures, record_failure


def test_long_text_keeps_its_last_whole_lines() -> None:
    collected = Diagnostics()
    collected.add("log", "€€€\n" * (FILE_BYTES_MAX // 8) + "end\n")
    first, *middle, last = collected.files["log"].splitlines()
    assert (first, set(middle), last) == ("[truncated]", {"€€€"}, "end")


async def test_failing_programs_are_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    collected = Diagnostics()
    await collected.add_output("missing", "/nonexistent")
    await collected.add_output("failed", "sh", "-c", "echo denied >&2; exit 1")
    monkeypatch.setattr(diagnostics, "PROGRAM_TIMEOUT_SECONDS", 0.1)
    await collected.add_output("hung", "sleep", "600")
    assert collected.files == {}
    assert collected.errors == {
        "missing": "/nonexistent: No such file or directory",
        "failed": "sh: denied",
        "hung": "timed out after 0.1 s",
    }


async def test_only_the_qemu_logs_of_the_clusters_vms_are_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(diagnostics, "QEMU_LOGS", tmp_path)
    for name in ("web1", "foreign"):
        (tmp_path / f"{name}.log").write_text(f"{name} has crashed\n")
    collected = Diagnostics()
    await diagnostics.add_qemu_logs(collected, ["web1", "never-started"])
    assert collected.files["qemu.log"].splitlines()[1:] == ["web1 has crashed"]


def test_frequent_errors_do_not_displace_a_refusal() -> None:
    record_failure("CreateVm", "root", BlixardError(Code.RESOURCE_EXHAUSTED, "the rare refusal"))
    for _ in range(2 * REQUESTS_PER_CODE):
        record_failure("GetVm", "root", BlixardError(Code.NOT_FOUND, "the frequent error"))
    assert "the rare refusal" in recent_failures()
    assert recent_failures().count("the frequent error") == REQUESTS_PER_CODE
