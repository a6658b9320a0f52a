"""Checks that a server never acknowledges an entry before the entry is on disk.

The input is the output of ``strace -f -y -s SIZE -e trace=write,pwrite64,writev,sendto,sendmsg,
fdatasync,fsync`` for the server. Each request carries a unique marker, which the server writes to
its log and later to the client. For every reply, `check` requires a sync of the log file that began
after the log write ended, and ended before the reply began.

SIZE must exceed the largest write, or markers near its end are missed. A marker that appears in a
reply but never in the log is reported, so too small a SIZE is noticed.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

WRITES = frozenset({"write", "pwrite64", "writev", "pwritev", "pwritev2", "sendto", "sendmsg"})
SYNCS = frozenset({"fdatasync", "fsync"})

_PREFIX = re.compile(r"^(?:\[pid\s+)?(\d+)?\]?\s*(?:\d+[.:][\d.:]*\s+)?(.*)$")
_COMPLETE_CALL = re.compile(r"^(\w+)\((.*)\)\s+= (-?\d+)")
_UNFINISHED_CALL = re.compile(r"^(\w+)\((.*)<unfinished \.\.\.>$")
_RESUMED_CALL = re.compile(r"^<\.\.\. (\w+) resumed>(.*)\)\s+= (-?\d+)")
_FILE = re.compile(r"^\d+<([^>]*)>")


@dataclass(frozen=True)
class Call:
    """One system call: ``began`` and ``ended`` are line numbers of the trace."""

    name: str
    file: str  # the first argument as -y shows it: a path, or socket:[123]
    arguments: str
    began: int
    ended: int
    result: int


@dataclass(frozen=True)
class Violation:
    """A reply that was not covered by a sync."""

    marker: str
    line: int
    reason: str


def parse(trace_lines: Iterable[str]) -> list[Call]:
    """Return the finished calls of a trace, in the order in which they ended."""
    return list(_calls(trace_lines))


def _calls(trace_lines: Iterable[str]) -> Iterator[Call]:
    unfinished: dict[str, tuple[int, str, str]] = {}
    for number, raw in enumerate(trace_lines, start=1):
        prefix = _PREFIX.match(raw.rstrip("\n"))
        assert prefix is not None
        thread, line = prefix[1] or "", prefix[2]
        if begun := _UNFINISHED_CALL.match(line):
            unfinished[thread] = (number, begun[1], begun[2])
        elif ended := _RESUMED_CALL.match(line):
            began, name, arguments = unfinished.pop(thread, (number, ended[1], ""))
            yield _call(name, arguments + ended[2], began, number, int(ended[3]))
        elif whole := _COMPLETE_CALL.match(line):
            yield _call(whole[1], whole[2], number, number, int(whole[3]))


def _call(name: str, arguments: str, began: int, ended: int, result: int) -> Call:
    file = _FILE.match(arguments)
    return Call(name, file[1] if file else "", arguments, began, ended, result)


def check(
    trace_lines: Iterable[str], log_path_fragment: str, marker: re.Pattern[str]
) -> list[Violation]:
    """Return every reply in the trace that was sent before its entry was synced.

    :param log_path_fragment: part of the path of every log file and of no other file.
    :param marker: matches a complete marker. Each marker identifies one entry.
    :raises ValueError: if no reply has a marker, because such a trace proves nothing.
    """
    calls = parse(trace_lines)
    logged: dict[str, Call] = {}
    syncs: list[Call] = []
    answers: list[tuple[str, Call]] = []
    for call in calls:
        in_log = log_path_fragment in call.file
        if call.name in SYNCS and in_log and call.result == 0:
            syncs.append(call)
        elif call.name in WRITES and call.result >= 0:
            for found in {match[0] for match in marker.finditer(call.arguments)}:
                if in_log:
                    logged.setdefault(found, call)
                else:
                    answers.append((found, call))
    if not answers:
        raise ValueError("the trace has no answer with a marker: it proves nothing")
    return [
        Violation(found, answer.began, reason)
        for found, answer in answers
        if (reason := _violation_reason(answer, logged.get(found), syncs))
    ]


def _violation_reason(reply: Call, write: Call | None, syncs: list[Call]) -> str:
    """Return the reason why the reply was sent too early, or an empty string."""
    if write is None or write.began >= reply.began:
        return "the answer left before its entry was written to the log"
    for sync in syncs:
        if sync.file == write.file and sync.began > write.ended and sync.ended < reply.began:
            return ""
    return f"no sync of {write.file} lies between the log write and the answer"
