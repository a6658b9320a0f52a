"""A wait that times out quotes the last lines of the console."""

from __future__ import annotations

import pytest

from blixard.client import console_tail
from tests.collection.modules.conftest import Task


@pytest.mark.parametrize(
    ("log", "lines"),
    [
        (b"\r\n\x1b[0m", []),
        (b"in 0s.\x1b[5;78H\x1b[?25h\x1b[H\x1b[J  Booting\n\r\n\r", ["in 0s.", "Booting"]),
        (b"\x1b]0;title\x07a\x08\xc2\x9b\xe2\x80\xaeb\xff\x1b", ["a   b\ufffd"]),
        (b"old\n" + b"new\n" * 9 + b"x" * 500, ["new"] * 9 + ["x" * 200]),
    ],
    ids=["empty", "boot menu", "control characters", "limits"],
)
def test_only_printable_text_is_quoted(log: bytes, lines: list[str]) -> None:
    text = console_tail.describe_console(log)
    assert text.split("\n  | ")[1:] == lines
    assert ("no output" in text) == (not lines)


def test_the_module_quotes_the_console(task: Task) -> None:
    task("vm", name="web1", image="tiny", memory=64, state="started", wait_for_console="booted")
    result = task(
        "vm", name="web1", state="started", wait_for_console="never", wait_timeout=0.1, fails=True
    )
    assert "\n  | fake guest web1 booted" in result["msg"]
