"""Cuts the power of a host, and shows that its VM comes back on another host with its file.

scripts/demo calls it as: demo_failover.py NODE COMMAND..., where COMMAND powers off the host of
NODE. The BLIXARD_* environment variables select the cluster.
"""

from __future__ import annotations

import secrets
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress

from blixard.client.blocking import Client
from blixard.model.errors import BlixardError
from blixard.model.ha import HaMode, HaState
from blixard.model.standby import Protect
from blixard.model.vm import DesiredState, DiskSpec, Vm, VmSpec, VmState, WaitCondition

SPEC = VmSpec(
    name="db1",
    image="tiny-debian:1",
    memory_mib=128,
    disks=(DiskSpec(volume="db1-data", size_mib=32),),
    protect=Protect(copies=1, every_seconds=20),
    ha=HaMode.RESTART,
)
# The demo's guest runs from memory, so it keeps its file on a volume.
VOLUME = "/dev/$(grep -l '^db1-data' /sys/block/*/serial | cut -d/ -f4)"
MOUNT = f"mkdir -p /mnt && mount -t ext2 {VOLUME} /mnt"
POLL_SECONDS = 1.0
TIMEOUT_SECONDS = 600.0


def wait_for(client: Client, what: str, condition: Callable[[Vm], object]) -> Vm:
    """Poll the VM until it meets a condition."""
    deadline, vm = time.monotonic() + TIMEOUT_SECONDS, None
    while time.monotonic() < deadline:
        with suppress(BlixardError):  # the queried node may be the failed one
            if condition(vm := client.vm(SPEC.name)):
                return vm
        time.sleep(POLL_SECONDS)
    sys.exit(f"error: timed out waiting until {what}: {vm and vm.status.ha}")


def in_guest(client: Client, script: str) -> str:
    """Run a shell script in the guest once it has booted, and return the script's output."""
    client.wait_vm(SPEC.name, [WaitCondition.AGENT], timeout_seconds=TIMEOUT_SECONDS)
    replies = client.exec_vm(SPEC.name, ["sh", "-c", script])
    return b"".join(reply.stdout for reply in replies).decode().strip()


def run(client: Client, node: str, power_off: list[str]) -> None:
    """Create the VM on the node, write a file, cut the power, and read the file again."""
    client.apply_vm(SPEC, state=DesiredState.STARTED, on_node=node)
    text = f"written on {node}, {secrets.token_hex(3)}"
    in_guest(client, f"umount /mnt; mke2fs {VOLUME} && {MOUNT} && echo '{text}' >/mnt/note && sync")
    written_ms = time.time_ns() // 1_000_000

    def is_protected(vm: Vm) -> bool:
        ha, replicas = vm.status.ha, vm.status.protection
        has_file = replicas is not None and replicas.taken_at_ms > written_ms
        return has_file and ha is not None and ha.state is HaState.PROTECTED

    wait_for(client, "the file is replicated", is_protected)
    print(f"     {SPEC.name} has high availability, and its /mnt/note says: {text}")
    subprocess.run(power_off, check=True)
    lost_at = time.monotonic()
    print(
        f"     cut the power of {node}; the cluster waits until its lease has expired", flush=True
    )
    vm = wait_for(
        client,
        "the VM fails over",
        lambda vm: vm.node != node and vm.status.state is VmState.RUNNING,
    )
    print(
        f"     {SPEC.name} runs on {vm.node} after {time.monotonic() - lost_at:.0f} s", flush=True
    )
    if (found := in_guest(client, f"{MOUNT} && cat /mnt/note")) != text:
        sys.exit(f"error: /mnt/note says {found!r}")
    print(f"     its /mnt/note still says: {found}")


def main() -> None:
    """Run the demo, or exit with the error."""
    node, *power_off = sys.argv[1:]
    with Client.from_environment() as client:
        try:
            run(client, node, power_off)
        except BlixardError as error:
            sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
