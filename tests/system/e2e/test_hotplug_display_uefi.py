"""CPU and memory hotplug, the VNC display and UEFI boot, with a real guest."""

from __future__ import annotations

import asyncio
import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from pathlib import Path

import pytest

from blixard.client import AsyncClient, Client
from blixard.model.errors import BlixardError
from blixard.model.vm import Firmware, Graphics, Power, Vm, VmSpec, VmState, WaitCondition
from tests.support.programs.daemon import ROOT, DaemonProcess
from tests.support.programs.stale_domains import virsh
from tests.support.vm.rfb import Viewer
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]

NAME = "e2e-machine1"
SECONDS = 150.0
SLACK_KIB = 16 * 1024  # tolerance for memory that the guest allocates or frees meanwhile


@pytest.fixture(scope="module")
def client(node: DaemonProcess, guest_image: Path) -> Iterator[Client]:
    with Client(endpoint=node.endpoint) as client:
        client.upload_image(guest_image, "tiny-machine", "1")
        yield client


@pytest.fixture(scope="module")
def vm(client: Client) -> Vm:
    """A UEFI guest with a display and headroom for hotplug, at its shell's prompt."""
    spec = VmSpec(
        name=NAME,
        image="tiny-machine:1",
        vcpus=1,
        max_vcpus=3,
        memory_mib=256,
        max_memory_mib=384,
        firmware=Firmware.UEFI,
        graphics=Graphics.VNC,
    )
    vm = client.create_vm(spec, power=Power.RUNNING)
    client.wait_vm(NAME, [WaitCondition.CONSOLE], console_text=":/# ", timeout_seconds=SECONDS)
    return vm


async def run_on_console(node: DaemonProcess, command: str, wanted: str) -> str:
    """Type a command on the guest's console, and return the first group that `wanted` matches."""

    async def keys() -> AsyncIterator[bytes]:
        yield command.encode() + b"\r"

    observed = b""
    async with AsyncClient(endpoint=node.endpoint) as client, asyncio.timeout(SECONDS):
        # Use force, because the daemon may still be closing the previous session.
        console = client.open_console(NAME, keys(), force=True)
        async with aclosing(console):
            async for data in console:
                observed += data
                if found := re.search(wanted.encode(), observed):
                    return found[1].decode()
    raise AssertionError(f"the console ended after {observed!r}")


def test_guest_boots_with_uefi_and_its_own_variables(node: DaemonProcess, vm: Vm) -> None:
    directory = node.data_dir / "vms" / vm.uuid
    assert b"BdsDxe: starting Boot" in (directory / "console.log").read_bytes()
    assert (directory / "nvram.fd").is_file()


async def test_guest_has_the_clusters_machine_type_and_cpu_model(
    node: DaemonProcess, client: Client, vm: Vm
) -> None:
    """The CPU model has the features that current distributions require."""
    platform = await asyncio.to_thread(lambda: client.platform().current)
    assert platform is not None
    observed = await asyncio.to_thread(
        wait_until, lambda: client.vm(NAME), holds=lambda vm: vm.status.machine != ""
    )
    assert (observed.platform, observed.status.machine) == (platform.number, platform.machine)
    (cpu,) = platform.cpus
    wanted = {"avx2", "bmi2", "fma", "movbe"}
    assert wanted <= set(cpu.features)
    probe = (
        f"for f in {' '.join(sorted(wanted))}; do grep -qw $f /proc/cpuinfo && echo has-$f; done"
    )
    assert (
        await run_on_console(node, probe, r"has-avx2\s+has-bmi2\s+has-fma\s+has-(movbe)") == "movbe"
    )


async def test_cpus_and_memory_are_hotplugged(node: DaemonProcess, client: Client, vm: Vm) -> None:
    before = await asyncio.to_thread(
        wait_until, lambda: client.vm(NAME), holds=lambda vm: vm.status.memory_mib == 256
    )
    assert (before.status.vcpus, before.status.message) == (1, "")
    # Ballooned memory counts as used, because the guest can reclaim it before it kills programs.
    command, free = "grep MemFree /proc/meminfo", r"MemFree: +([0-9]+) kB"
    small = int(await run_on_console(node, command, free))
    changed = client.update_vm(VmSpec(name=NAME, vcpus=3, memory_mib=384))
    assert not changed.status.reboot_required
    after = await asyncio.to_thread(
        wait_until,
        lambda: client.vm(NAME),
        holds=lambda vm: (vm.status.vcpus, vm.status.memory_mib) == (3, 384),
    )
    assert (after.status.state, after.status.message) == (VmState.RUNNING, "")
    assert re.search(r"current +live +3", virsh("vcpucount", vm.uuid))
    assert "actual 393216" in virsh("dommemstat", vm.uuid)
    large = int(await run_on_console(node, command, free))
    assert abs(large - small - 128 * 1024) < SLACK_KIB
    online = "for c in 1 2; do echo 1 > /sys/devices/system/cpu/cpu$c/online; done"
    assert await run_on_console(node, f"{online}; echo has $(nproc)", r"has ([0-9]+)\r") == "3"
    client.update_vm(VmSpec(name=NAME, memory_mib=288))
    await asyncio.to_thread(
        wait_until, lambda: client.vm(NAME), holds=lambda vm: vm.status.memory_mib == 288
    )
    small = int(await run_on_console(node, command, free))
    assert abs(large - small - 96 * 1024) < SLACK_KIB
    assert client.update_vm(VmSpec(name=NAME, vcpus=2)).status.reboot_required
    client.update_vm(VmSpec(name=NAME, vcpus=3))


async def test_balloon_does_not_take_memory_that_the_guest_needs(
    node: DaemonProcess, client: Client, vm: Vm
) -> None:
    client.update_vm(VmSpec(name=NAME, memory_mib=40))
    observed = await asyncio.to_thread(
        wait_until, lambda: client.vm(NAME), holds=lambda vm: 40 < vm.status.memory_mib < 128
    )
    assert "instead of 40 MiB: the balloon driver" in observed.status.message
    assert await run_on_console(node, "echo alive $((6*7))", r"alive ([0-9]+)\r") == "42"
    client.update_vm(VmSpec(name=NAME, memory_mib=256))
    observed = await asyncio.to_thread(
        wait_until, lambda: client.vm(NAME), holds=lambda vm: vm.status.memory_mib == 256
    )
    assert observed.status.message == ""


@pytest.mark.parametrize("endpoint", ["endpoint", "grpc_endpoint"])
async def test_vnc_viewer_sees_the_screen(node: DaemonProcess, vm: Vm, endpoint: str) -> None:
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "blixard.cli", "vm", "display", NAME, "--output", "json"),
        cwd=ROOT,
        env={**os.environ, "BLIXARD_ENDPOINT": getattr(node, endpoint)},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    try:
        assert process.stdout is not None
        async with asyncio.timeout(SECONDS):
            output = await process.stdout.readuntil(b"}\n")
            path = json.loads(output)["listen"].removeprefix("unix:")
            reader, writer = await asyncio.open_unix_connection(path)

            async def write(data: bytes) -> None:
                writer.write(data)
                await writer.drain()

            viewer = Viewer(lambda: reader.read(65536), write)
            width, _, name = await viewer.handshake()
            assert NAME in name
            lines, rest = divmod(await viewer.read_screen(), 4 * width)
            assert lines > 0
            assert rest == 0
            process.send_signal(signal.SIGINT)
            assert await reader.read() == b""
            writer.close()
            _, errors = await process.communicate()
        assert (process.returncode, errors.count(b"Traceback")) == (0, 0), errors
        assert not Path(path).exists()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    node.wait_event("display closed")


def test_qemu_has_no_tcp_listener(node: DaemonProcess, vm: Vm) -> None:
    assert "<listen type='none'/>" in virsh("dumpxml", vm.uuid)
    pid = Path(f"/run/libvirt/qemu/{NAME}.pid").read_text()
    sockets = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        try:
            target = str(descriptor.readlink())
        except FileNotFoundError:
            continue  # closed in the meantime
        if target.startswith("socket:["):
            sockets.add(target[len("socket:[") : -1])
    for table in ("tcp", "tcp6"):
        for line in Path(f"/proc/net/{table}").read_text().splitlines()[1:]:
            assert line.split()[9] not in sockets, "QEMU has a TCP socket"


def test_memory_above_the_maximum_is_refused(client: Client, vm: Vm) -> None:
    with pytest.raises(BlixardError) as caught:
        client.update_vm(VmSpec(name=NAME, memory_mib=512))
    assert caught.value.field == "spec.memory_mib"
    assert "raise both" in caught.value.message


def test_firmware_change_applies_at_restart_and_delete_removes_everything(
    node: DaemonProcess, client: Client, vm: Vm
) -> None:
    changed = client.update_vm(VmSpec(name=NAME), update_mask=["firmware", "graphics"])
    assert changed.status.reboot_required
    client.restart_vm(NAME, force=True)
    client.wait_vm(NAME, [WaitCondition.CONSOLE], console_text=":/# ", timeout_seconds=SECONDS)
    log = node.data_dir / "vms" / vm.uuid / "console.log"
    assert log.read_bytes().count(b"BdsDxe: starting Boot") == 1
    assert not client.vm(NAME).status.reboot_required
    client.delete_vm(NAME, force=True)
    client.wait_vm(NAME, [WaitCondition.ABSENT], timeout_seconds=SECONDS)
    assert not log.parent.exists()
    assert vm.uuid not in virsh("list", "--all", "--uuid")
