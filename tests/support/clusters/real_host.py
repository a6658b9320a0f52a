"""The host of scripts/real-host, for tests that need a real kernel, KVM, AppArmor or a reboot."""

from __future__ import annotations

import os
import re
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from blixard.client import Client
from blixard.model.cluster import MemberState
from blixard.model.vm import WaitCondition
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until

STATE = ROOT / ".cache" / "real-host"
TIMEOUT_SECONDS = 3600
"""The host's CPU is emulated, and this machine may be busy."""
SAMPLE_SECONDS = 45
STOP_NFS_SERVER = "systemctl stop nfs-server nfsdcld"
"""Without the server, nfsdcld logs errors in a loop, which nearly stops the host's clock."""
_INTERRUPT_FLAG = 0x200
_PAIR_SETTINGS = """
[cluster]
advertise_address = "{address}:7002"

[vm]
accelerator = "{accelerator}"
"""


class RealHost:
    """Runs scripts/real-host.

    :param number: 1 or 2 for a host of a cluster, which has a `name` and an `address`; 3 for the
        host with devices for passthrough.
    :param package: the Debian package that `up` installs instead of the checkout.
    """

    def __init__(self, number: int = 0, package: Path | None = None) -> None:
        self.number = number
        self._number = str(number or "")
        self._variables = {
            "REAL_HOST_NUMBER": self._number,
            "REAL_HOST_PACKAGE": str(package or ""),
        }
        self.name = f"host{number}"
        self.address = f"10.0.3.{number}"

    def __call__(self, *arguments: str) -> str:
        """Run the script and return its standard output. A failure raises with the output."""
        done = subprocess.run(
            [ROOT / "scripts" / "real-host", *arguments],
            env=os.environ | self._variables,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=TIMEOUT_SECONDS,
        )
        assert done.returncode == 0, f"real-host {' '.join(arguments)}: {done.stdout}{done.stderr}"
        return done.stdout

    def run(self, command: str) -> str:
        """Run a shell command on the host and return its output."""
        return self("ssh", command).strip()

    def client(self) -> Client:
        """Return a local API client, because the CLI is slow to start on the emulated host."""
        return Client(f"unix://{STATE}{self._number}/api.sock", timeout=TIMEOUT_SECONDS)


@contextmanager
def pair_of_hosts(
    directory: Path, accelerator: str, package: Path | None = None
) -> Iterator[dict[str, RealHost]]:
    """Yield two hosts in one cluster, by node name. With REAL_HOST=running, they are up already."""
    hosts = first, second = RealHost(1, package), RealHost(2, package)
    with ExitStack() as running:
        if os.environ.get("REAL_HOST") != "running":
            for host in hosts:
                settings = directory / f"{host.name}.toml"
                text = _PAIR_SETTINGS.format(address=host.address, accelerator=accelerator)
                settings.write_text(text)
                running.callback(host, "down")
                host("up", str(settings))
        with first.client() as client:
            if len(client.members().members) == 1:
                # With one voter, a host that is slow to respond cannot cause an election.
                token = first.run("blixard cluster token create --role learner")
                join = f"blixard cluster join {first.address}:8001 --token-file -"
                second.run(f"echo '{token}' | {join}")
            wait_until(
                lambda: [member.state for member in client.members().members],
                holds=lambda states: states == [MemberState.READY] * len(hosts),
                seconds=TIMEOUT_SECONDS,
                poll_seconds=3,
            )
        yield {host.name: host for host in hosts}
        for host in hosts:
            print(host.run("journalctl --quiet --no-pager --lines 200 --unit blixardd"))


def assert_confined_on_kvm(host: RealHost, name: str) -> None:
    process = f"/proc/$(cat /run/libvirt/qemu/{name}.pid)"
    assert "kvm-vcpu" in host.run(f"ls -l {process}/fd")
    profile = host.run(f"cat {process}/attr/apparmor/current")
    assert profile.startswith("libvirt-")
    assert profile.endswith("(enforce)")


def denials(host: RealHost) -> list[str]:
    """Return AppArmor's denials from all boots of the host."""
    lines = host.run("journalctl --quiet --output cat _TRANSPORT=kernel _TRANSPORT=audit")
    assert 'apparmor="STATUS"' in lines, "AppArmor's messages do not reach the journal"
    return [line for line in lines.splitlines() if 'apparmor="DENIED"' in line]


def blocked_kernel_stack(registers: str) -> str:
    """Return the stack pointer if a guest runs kernel code with interrupts disabled, or ''."""
    found = re.search(r"RSP=(ffff\w+).*RFL=(\w+) .* CPL=0 .* HLT=0", registers, re.DOTALL)
    return found[1] if found and not int(found[2], 16) & _INTERRUPT_FLAG else ""


@contextmanager
def resetting_after_deadlock(name: str, host_number: int = 0) -> Iterator[threading.Event]:
    """Reset a booting guest whose kernel spins on a lock, which happens on the emulated CPU.

    A timeout would not help, because the host's clock almost stops while the guest spins.
    The event is set if the guest was reset.
    """
    host, done, was_reset = RealHost(host_number), threading.Event(), threading.Event()

    def watch() -> None:
        stacks: list[str] = []
        while not done.wait(SAMPLE_SECONDS):
            registers = host.run(f"virsh qemu-monitor-command {name} --hmp info registers; true")
            stacks.append(blocked_kernel_stack(registers))
            if stacks[-1] and stacks[-3:] == [stacks[-1]] * 3:
                was_reset.set()
                print(host.run(f"virsh reset {name}"))
                stacks.clear()

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield was_reset
    finally:
        done.set()
        thread.join()


def await_guest(client: Client, name: str, host_number: int = 0) -> None:
    conditions = (WaitCondition.RUNNING, WaitCondition.AGENT, WaitCondition.ADDRESS)
    with resetting_after_deadlock(name, host_number):
        client.wait_vm(name, conditions, timeout_seconds=900)


def in_guest(client: Client, name: str, command: str) -> str:
    replies = list(client.exec_vm(name, ("sh", "-c", command)))
    assert replies[-1].exit_code == 0, replies
    return b"".join(reply.stdout for reply in replies).decode().strip()
