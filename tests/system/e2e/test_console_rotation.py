"""The console log can be read while virtlogd rotates it."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.hypervisor.hosts import BASE_BYTES
from tests.support.programs.daemon import DaemonProcess

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]

NAME = "e2e-rotation"
LINE_BYTES = 9
SECONDS = 120.0
# The emulated serial port writes one byte per system call. Three rotations take almost a minute on
# an idle machine, and several times as long next to other guests.
OUTPUT_SECONDS = 900.0


def counting_boot_sector() -> bytes:
    """Return a guest that prints an endless counter on the first serial port.

    Each line has eight hexadecimal digits, written as the letters A to P.
    """
    code = b"\x66\x31\xdb\xba\xf8\x03"  # xor ebx, ebx; mov dx, 0x3f8
    code += b"\xb9\x08\x00"  # line: mov cx, 8
    code += b"\x66\xc1\xc3\x04\x88\xd8\x24\x0f\x04\x41\xee"  # digit: rol ebx, 4; al = 'A' + bl & 15
    code += b"\xe2\xf3"  # loop digit
    code += b"\xb0\x0a\xee\x66\x43\xeb\xe9"  # newline; inc ebx; jmp line
    return code.ljust(510, b"\0") + b"\x55\xaa"


def decode_number(line: bytes) -> int:
    value = 0
    for letter in line:
        value = value * 16 + letter - ord("A")
    return value


def encode_number(value: int) -> str:
    return "".join(chr(ord("A") + (value >> shift & 15)) for shift in range(28, -4, -4))


@pytest.fixture(scope="module")
def client(node: DaemonProcess) -> Iterator[Client]:
    with Client(endpoint=node.endpoint) as client:
        path = node.root / "counts.raw"
        path.write_bytes(counting_boot_sector().ljust(BASE_BYTES, b"\0"))
        client.upload_image(path, "counts", "1")
        yield client


@pytest.fixture
def directory(client: Client, node: DaemonProcess) -> Path:
    """The directory of a VM that has never run."""
    vm = client.create_vm(VmSpec(name=NAME, image="counts:1", memory_mib=32), power=Power.STOPPED)
    client.wait_vm(NAME, [WaitCondition.DEFINED], timeout_seconds=SECONDS)
    return node.data_dir / "vms" / vm.uuid


def wait_for_rotations(directory: Path, times: int) -> None:
    deadline = time.monotonic() + OUTPUT_SECONDS
    while not (directory / f"console.log.{times - 1}").exists():
        assert time.monotonic() < deadline, f"not rotated {times} times"
        time.sleep(0.05)


def check_consecutive(data: bytes) -> int:
    """Check that the lines are consecutive numbers, and return their count."""
    lines = data.split(b"\n")[1:-1]
    numbers = [decode_number(line) for line in lines]
    assert numbers == list(range(numbers[0], numbers[0] + len(numbers)))
    return len(numbers)


@pytest.mark.long
@pytest.mark.timeout(OUTPUT_SECONDS + 3 * SECONDS)
def test_follow_wait_and_tail_see_one_stream_across_rotations(
    client: Client, node: DaemonProcess, directory: Path
) -> None:
    followed = bytearray()

    def follow() -> None:
        with Client(endpoint=node.endpoint) as other:
            for data in other.console(NAME, follow=True):
                followed.extend(data)

    def wait() -> None:
        # By the time this line is printed, the log has been rotated twice.
        with Client(endpoint=node.endpoint) as other:
            found.append(
                other.wait_vm(
                    NAME,
                    [WaitCondition.CONSOLE],
                    console_text=encode_number(500_000),
                    timeout_seconds=OUTPUT_SECONDS,
                ).console_line
            )

    found: list[str] = []
    threads = [threading.Thread(target=work) for work in (follow, wait)]
    client.start_vm(NAME)
    client.wait_vm(NAME, [WaitCondition.RUNNING], timeout_seconds=SECONDS)
    for thread in threads:
        thread.start()
    wait_for_rotations(directory, 3)
    client.stop_vm(NAME, force=True)
    client.wait_vm(NAME, [WaitCondition.STOPPED], timeout_seconds=SECONDS)
    threads[1].join(SECONDS)
    assert found == [encode_number(500_000)]
    full_log = b"".join(client.console(NAME))
    assert len(full_log) > 6 << 20
    check_consecutive(full_log[full_log.index(b"AAAAAAAA\n") :])
    tail = b"".join(client.console(NAME, tail_bytes=5 << 20))
    assert tail == full_log[-(5 << 20) :]
    # The next boot begins in the newest file, and a wait must not match text in older files.
    offset = (directory / "console.log").stat().st_size
    client.start_vm(NAME)
    client.wait_vm(NAME, [WaitCondition.CONSOLE], console_text="AAAAAAAA", timeout_seconds=SECONDS)
    assert (directory / f"console.log-boot-{offset}").exists()
    client.stop_vm(NAME, force=True)
    client.wait_vm(NAME, [WaitCondition.STOPPED], timeout_seconds=SECONDS)
    client.delete_vm(NAME, force=True)
    client.wait_vm(NAME, [WaitCondition.ABSENT], timeout_seconds=SECONDS)
    threads[0].join(SECONDS)
    assert bytes(followed).startswith(full_log), "the follower missed something"
    assert not directory.exists(), "rotated logs are left behind"
