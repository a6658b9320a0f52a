"""Tests the durability checker on handwritten traces."""

from __future__ import annotations

import re

import pytest

from tests.support.storage.durability import Violation, check, parse

MARKER = re.compile(r"mark-\d+")


def reasons(*lines: str) -> list[str]:
    return [violation.reason for violation in check(lines, "/log/", MARKER)]


WRITE = '10 write(5</d/log/1.log>, "\\1mark-1\\0", 20) = 20'
SYNC = "10 fdatasync(5</d/log/1.log>) = 0"
ANSWER = '11 sendto(8<socket:[77]>, "ok mark-1", 9, 0, NULL, 0) = 9'


def test_write_sync_answer_is_right() -> None:
    assert reasons(WRITE, SYNC, ANSWER) == []


def test_every_kind_of_answer_is_seen() -> None:
    for answer in (
        '11 write(1<pipe:[3]>, "mark-1\\n", 7) = 7',
        '11 sendmsg(8<socket:[7]>, {msg_iov=[{iov_base="mark-1", iov_len=6}]}, 0) = 6',
        '11 writev(8<socket:[7]>, [{iov_base="a", iov_len=1}, {iov_base="mark-1"}], 2) = 7',
        '[pid 11] write(1</dev/pts/0>, "mark-1", 6) = 6',
    ):
        assert reasons(WRITE, SYNC, answer) == []
        assert len(reasons(WRITE, answer, SYNC)) == 1


@pytest.mark.parametrize(
    "lines",
    [
        (WRITE, ANSWER, SYNC),
        (WRITE, ANSWER),
        (SYNC, WRITE, ANSWER),
        (WRITE, "10 fdatasync(5</d/log/2.log>) = 0", ANSWER),
        (WRITE, "10 fdatasync(5</d/log/1.log>) = -1 EIO (Input/output error)", ANSWER),
        (ANSWER, WRITE, SYNC),
        (SYNC, ANSWER),
    ],
)
def test_anything_else_is_a_violation(lines: tuple[str, ...]) -> None:
    assert len(reasons(*lines)) == 1


def test_a_sync_counts_from_its_begin_to_its_end() -> None:
    begun = "10 fdatasync(5</d/log/1.log> <unfinished ...>"
    ended = "10 <... fdatasync resumed>) = 0"
    assert reasons(WRITE, begun, ended, ANSWER) == []
    assert len(reasons(WRITE, begun, ANSWER, ended)) == 1
    assert len(reasons(begun, WRITE.replace("10 ", "12 ", 1), ended, ANSWER)) == 1


def test_a_log_write_counts_from_its_end() -> None:
    begun = '12 write(5</d/log/1.log>, "mark-1", 6 <unfinished ...>'
    assert len(reasons(begun, SYNC, "12 <... write resumed>) = 6", ANSWER)) == 1


def test_each_answer_is_judged_by_its_own_marker() -> None:
    other = ANSWER.replace("mark-1", "mark-2")
    found = check([WRITE, SYNC, ANSWER, other], "/log/", MARKER)
    assert [(violation.marker, violation.line) for violation in found] == [("mark-2", 4)]
    assert isinstance(found[0], Violation)


def test_a_trace_without_answers_proves_nothing() -> None:
    with pytest.raises(ValueError, match="proves nothing"):
        check([WRITE, SYNC], "/log/", MARKER)


def test_times_and_noise_are_skipped() -> None:
    lines = ["11 12:00:01.5 " + SYNC[3:], "11 +++ exited with 0 +++", "--- SIGCHLD {} ---"]
    assert [(call.name, call.file) for call in parse(lines)] == [("fdatasync", "/d/log/1.log")]
