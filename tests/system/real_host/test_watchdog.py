"""The packaged guard with the kernel's softdog and a guest on KVM.

One host cannot form a cluster of three voters, so the tests write the guard's instructions in place
of blixardd. To the guard, a host that is cut off is a host whose deadline is not extended.
"""

from __future__ import annotations

import re
import shlex
import time
from collections.abc import Iterator

import pytest

from blixard.client import Client
from blixard.guard.messages import Instructions, WatchdogRequest, encode_instructions
from tests.support.clusters.real_host import STATE, TIMEOUT_SECONDS, RealHost, in_guest

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_SECONDS)]

WATCHDOG_SECONDS = 15
GUARD_DIRECTORY = "/run/blixard/guard"
RESET = re.compile(rb"\[ *([0-9.]+)\] softdog: Initiating system reboot")


class GuardedHost:
    """The host, with softdog loaded and one guest to guard."""

    def __init__(self, host: RealHost, vm: str) -> None:
        self.run = host.run
        self._vm = vm
        self._serial = 0
        self._uuid = host.run(f"virsh domuuid {vm}")
        self._boot_id = host.run("cat /proc/sys/kernel/random/boot_id")
        # The emulated machine also has hardware watchdogs, so softdog is not /dev/watchdog.
        identity = host.run(
            "modprobe softdog && grep -l 'Software Watchdog' /sys/class/watchdog/*/identity"
        )
        self._watchdog = identity.split("/")[-2]

    def uptime(self) -> float:
        return float(self.run("cat /proc/uptime").split()[0])

    def give_lease(self, seconds: float, *, guarded: bool = True) -> float:
        """Instruct the guard, wait until it has acknowledged, and return the deadline."""
        self._serial += 1
        instructions = Instructions(
            serial=self._serial,
            deadline=self.uptime() + seconds,
            watchdog=WatchdogRequest(f"/dev/{self._watchdog}", WATCHDOG_SECONDS),
            guarded=frozenset({self._uuid} if guarded else ()),
        )
        text = shlex.quote(encode_instructions(instructions, self._boot_id))
        self.run(
            f"cd {GUARD_DIRECTORY} && printf %s {text} >new && mv new instructions && "
            f"until grep -q '\"serial\": {self._serial},' status; do sleep 0.5; done"
        )
        return instructions.deadline

    def watchdog_state(self) -> str:
        return self.run(f"cat /sys/class/watchdog/{self._watchdog}/state")

    def thread_states(self) -> set[str]:
        pid = f"$(cat /run/libvirt/qemu/{self._vm}.pid)"
        return {state[0] for state in self.run(f"ps -L -o stat= -p {pid}").split()}

    def survives(self, seconds: int) -> bool:
        """Wait on the host's own clock, and return whether the host has not been reset."""
        return self.run(f"sleep {seconds}; cat /proc/sys/kernel/random/boot_id") == self._boot_id


def resets() -> list[float]:
    """Return the host's uptime at each reset by softdog."""
    return [float(uptime) for uptime in RESET.findall((STATE / "console.log").read_bytes())]


@pytest.fixture
def guarded(host: RealHost, vm: str) -> Iterator[GuardedHost]:
    host.run("systemctl start blixard-guard blixardd")
    yield GuardedHost(host, vm)
    print(host.run("journalctl --quiet --no-pager --lines 50 --unit blixard-guard"))


def test_frozen_guest_keeps_its_memory_and_the_host_stays_up(
    guarded: GuardedHost, client: Client, vm: str
) -> None:
    in_guest(client, vm, "mkdir -p /ram && mount -t tmpfs ram /ram && echo kept >/ram/note")
    guarded.give_lease(3600)
    assert guarded.watchdog_state() == "active"
    guarded.run("systemctl restart blixard-guard")
    guarded.run("systemctl kill --signal KILL blixard-guard")
    assert guarded.survives(2 * WATCHDOG_SECONDS)
    assert "T" not in guarded.thread_states()
    assert guarded.run("systemctl show --value -p NFileDescriptorStore blixard-guard") == "1"
    pid = guarded.run("systemctl show --value -p MainPID blixard-guard")
    assert int(guarded.run(f"grep VmLck /proc/{pid}/status").split()[1]) > 0

    guarded.give_lease(0)
    assert guarded.thread_states() == {"T"}
    guarded.run("systemctl restart blixard-guard")
    assert guarded.survives(3 * WATCHDOG_SECONDS)
    assert guarded.thread_states() == {"T"}

    guarded.give_lease(3600)
    guarded.run("sleep 10")  # blixardd reads the status every 5 s, and then sets the guest's clock.
    assert in_guest(client, vm, "cat /ram/note") == "kept"
    before = float(guarded.run("date +%s"))
    assert float(in_guest(client, vm, "date +%s")) > before - WATCHDOG_SECONDS

    guarded.give_lease(3600, guarded=False)
    guarded.run("systemctl stop blixard-guard")
    assert guarded.watchdog_state() == "inactive"
    assert resets() == []


def test_softdog_resets_a_host_that_is_cut_off_and_whose_guard_is_killed(
    host: RealHost, guarded: GuardedHost
) -> None:
    drop_in = "/run/systemd/system/blixard-guard.service.d"
    guarded.run(
        f"mkdir -p {drop_in} && printf '[Service]\\nRestart=no\\n' >{drop_in}/test.conf && "
        "systemctl daemon-reload && sync"
    )
    deadline = guarded.give_lease(30)
    # The worst moment is the end of the lease, just before the guard would freeze the guest.
    pid = guarded.run("systemctl show --value -p MainPID blixard-guard")
    guarded.run(
        f"until [ $(cut -d. -f1 /proc/uptime) -ge {int(deadline) - 1} ]; do sleep 0.1; done; "
        f"kill -KILL {pid}"
    )
    limit = time.monotonic() + TIMEOUT_SECONDS
    while not resets():
        assert time.monotonic() < limit, "the host was not reset"
        time.sleep(1)
    print(f"softdog reset the host {resets()[0] - deadline:.1f} s after the end of the lease")
    # This bound is on the host's clock, which counts instructions. It is the leader's wait.
    assert resets()[0] < deadline + WATCHDOG_SECONDS + 5
    host("wait")
    assert not guarded.survives(0)
