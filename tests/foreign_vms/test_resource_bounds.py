"""Readers of untrusted input cost time and memory in proportion to that input.

Each case is a family of inputs whose length grows with n. Work is counted as executed lines of
Python, and memory as the peak of traced allocations.
"""

from __future__ import annotations

import sys
import tarfile
import time
import tracemalloc
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from types import FrameType
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from blixard.cloud_init import network, public_keys, user_data
from blixard.foreign_vms import conversion, detect, tar_headers, text
from blixard.foreign_vms.manifest import Manifest
from blixard.model.errors import BlixardError
from blixard.model.formats.boot_state import BootState
from blixard.model.syntax import checksums
from tests.support.vm.archives import pack_tar
from tests.support.vm.ovf import disk_item, item, ovf_text

GROWTH_MAX = 25
"""The maximum cost factor for ten times the input. Quadratic cost would be a factor of 100."""

Case = tuple[Callable[[Any], object], Callable[[int], Any]]


def repeated(pattern: str, count: int) -> str:
    return "".join(pattern.replace("@", str(number)) for number in range(count))


def describe(description: str) -> object:
    machine = detect.read(description.encode())
    return conversion.differences(machine, conversion.spec_for(machine, "a", ()), BootState())


def index(archive: bytes) -> object:
    return list(tar_headers.members(lambda at, count: archive[at : at + count], len(archive)))


def domain(inner: str = "", devices: str = "") -> str:
    disk = "<disk><source file='a'/><target dev='vda'/></disk>"
    top = "<memory>65536</memory><os><type/></os>"
    return f"<domain type='kvm'>{top}{inner}<devices>{disk}{devices}</devices></domain>"


def with_files(description: str, files: str) -> str:
    return description.replace("</References>", f"{files}</References>")


def with_pax_records(count: int) -> bytes:
    member = tarfile.TarInfo("a")
    member.pax_headers = {f"key{number}": "1" * 20 for number in range(count)}
    return pack_tar(member, format_=tarfile.PAX_FORMAT)


DRIVE = item(9, 15, HostResource="ovf:/file/g0")
CONFIG = "#cloud-config\n"
MIME = "MIME-Version: 1.0\n"
MULTIPART = "Content-Type: multipart/mixed; boundary=b@\n\n--b@\n"
DESCRIPTIONS: dict[str, Callable[[int], str]] = {
    "a long namespace": lambda n: domain(f"<m xmlns='{'u' * 50 * n}'>{repeated('<a@/>', n)}</m>"),
    "a long prefixed namespace": lambda n: domain(
        f"<m xmlns:p='{'u' * 50 * n}' {repeated('p:a@=~~ ', n)}/>".replace("~", "'")
    ),
    "deep nesting": lambda n: domain("<a>" * n + "</a>" * n),
    "unknown devices": lambda n: domain(devices=repeated("<device@/>", n)),
    "disks and controllers": lambda n: domain(
        devices=repeated("<disk><target dev='sd@'/></disk><controller type='scsi' index='x'/>", n)
    ),
    "drives and files": lambda n: with_files(ovf_text(DRIVE * n), repeated("<File id='g@'/>", n)),
    "drives with one long file": lambda n: with_files(
        ovf_text(DRIVE * n), f"<File id='g0' href='{'x' * 20 * n}'/>"
    ),
    "OVF disks": lambda n: ovf_text(
        *(disk_item(f"x{k}", k) for k in range(n)), disks=[f"x{k}" for k in range(n)]
    ),
    "properties": lambda n: ovf_text(
        system=f"<ProductSection class='{'c' * 50 * n}'>{repeated('<Property key=~@~/>', n)}"
        "</ProductSection>".replace("~", "'")
    ),
    "a boot order": lambda n: f"boot: order={repeated('x@;', n)}\nsata0: a:b",
    "settings and tags": lambda n: (
        f"sata0: a:b\n{repeated('k@: 1~', n)}tags: {repeated('t@;', n)}".replace("~", "\n")
    ),
}
CASES: dict[str, Case] = {
    **{name: (describe, make) for name, make in DESCRIPTIONS.items()},
    "a manifest": (
        lambda data: Manifest().add(data),
        lambda n: repeated("SHA1(a)= @\nSHA1(f@)= 0\n", n).encode(),
    ),
    "a list of checksums": (checksums.parse, lambda n: repeated(f"{'0' * 64}  f@\n", n)),
    "tar members": (index, lambda n: pack_tar(*((f"f{k}", b"") for k in range(n)))),
    "PAX records": (index, with_pax_records),
    "keys": (public_keys.read, lambda n: "# a comment\n" * n),
    "aliased users": (
        user_data.problems,
        lambda n: f"{CONFIG}a: &a {{{repeated('k@: 1,', n)}}}\nusers: [{'*a,' * n}]",
    ),
    "aliased devices": (
        network.static_addresses.__wrapped__,
        lambda n: f"version: 2\ns: &s {{{repeated('k@: 1,', n)}}}\n" + repeated("e@: *s\n", n),
    ),
    "aliased subnets": (
        network.static_addresses.__wrapped__,
        lambda n: f"version: 1\nd: &d {{subnets: [{'{},' * n}]}}\nconfig: [{'*d,' * n}]",
    ),
    "nested MIME parts": (
        user_data.problems,
        lambda n: MIME + repeated(MULTIPART, n // 4) + "x\n" * n,
    ),
}
# These cases spend their time inside a single C call, where no lines are counted.
SEARCHES: dict[str, Case] = {
    "keys without an end": (public_keys.read, lambda n: "---- BEGIN SSH2 PUBLIC KEY ----\n" * n),
    "a long MIME header": (
        user_data.problems,
        lambda n: f'{MIME}Content-Type: multipart/mixed; a="{";" * 20 * n}\n\nx',
    ),
    "MIME headers and parts": (
        user_data.problems,
        lambda n: MIME + "a: b\n" * n + repeated(MULTIPART, 1) + "\nx\n--b0\n" * n,
    ),
    "a manifest line": (lambda data: Manifest().add(data), lambda n: b"SHA1(" + b") = " * 10 * n),
}


def attempt(read: Callable[[Any], object], data: object) -> None:
    with suppress(BlixardError, public_keys.PublicKeyError):
        read(data)


def lines_executed(run: Callable[[], None]) -> int:
    count = 0

    def trace(frame: FrameType, event: str, argument: object) -> Any:
        nonlocal count
        count += 1
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        run()
    finally:
        sys.settrace(before)
    return count


def peak_bytes(run: Callable[[], None]) -> int:
    tracemalloc.start()
    try:
        run()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def cpu_nanoseconds(run: Callable[[], None]) -> int:
    """Return the minimum of several runs, because other processes can only add time."""
    times = []
    for _ in range(7):
        start = time.thread_time_ns()
        run()
        times.append(time.thread_time_ns() - start)
    return min(times)


@pytest.mark.parametrize("case", CASES)
@settings(max_examples=2, deadline=None)
@given(size=st.integers(40, 80))
def test_work_and_memory_grow_linearly(case: str, size: int) -> None:
    read, make = CASES[case]
    small, large = (partial(attempt, read, make(n)) for n in (size, 10 * size))
    small()  # fills the caches of regular expressions and paths
    assert lines_executed(large) <= GROWTH_MAX * lines_executed(small)
    assert peak_bytes(large) <= GROWTH_MAX * peak_bytes(small)


@pytest.mark.parametrize("case", SEARCHES)
def test_search_time_grows_linearly(case: str) -> None:
    read, make = SEARCHES[case]
    small, large = (partial(attempt, read, make(n)) for n in (300, 3000))
    assert cpu_nanoseconds(large) <= 2 * GROWTH_MAX * cpu_nanoseconds(small)


@pytest.mark.parametrize(
    ("description", "expected"),
    [
        (domain(f"<{'a' * (text.NAME_MAX + 1)}/>"), "name of more than"),
        (domain("<a>" * text.DEPTH_MAX + "</a>" * text.DEPTH_MAX), "nested more than"),
        (domain("<a/>" * text.NODES_MAX), "elements and attributes"),
        (domain(devices="<disk><boot order='x'/></disk>" * 17), "18 disks"),
        (ovf_text(item(9, 17) * 17), "18 disks"),
        (ovf_text(item(9, 10) * 9), "9 network interfaces"),
        (f"sata0: local:{'a' * 5000}", "file name of sata0"),
    ],
    ids=range(7),
)
def test_limits_are_checked_before_the_content(description: str, expected: str) -> None:
    with pytest.raises(BlixardError, match=expected):
        describe(description)
