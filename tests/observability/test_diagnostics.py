"""The files of a support archive are bounded, and a failing source is reported."""

from __future__ import annotations

import pytest

from blixard.observability import diagnostics
from blixard.observability.diagnostics import FILE_BYTES_MAX, Diagnostics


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
