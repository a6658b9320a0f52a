"""The rolling playbook waits for a Ceph cluster that runs on the same hosts."""

from __future__ import annotations

from itertools import pairwise

import pytest

from tests.support.waiting import wait_until
from tests.system.lab.drains.nodes import ask_for_reboot, rebooted_hosts
from tests.system.lab.moves.cluster import NAMES
from tests.system.lab.rolling.ceph_on_hosts import HOLD_FILE, POOL, SECONDS, install_ceph
from tests.system.lab.rolling.cluster import RollingLab, rolling_lab

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(5400)]

WRITER = """
(while dd if=/dev/vda of=/dev/vda count=1 conv=fsync; do date +%s; sleep 1; done) \\
    </dev/null >/dev/write-times 2>/dev/null &
"""
"""Rewrites the boot sector until a write fails, and keeps the times of the writes in memory."""


def run_in_guest(lab: RollingLab, guest: str, script: str) -> bytes:
    parts = lab.env.cluster_client.exec_vm(guest, ("sh", "-c", script))
    return b"".join(part.stdout for part in parts)


def wait_for_next_write(lab: RollingLab, guest: str) -> list[int]:
    def times() -> list[int]:
        return [int(line) for line in run_in_guest(lab, guest, "cat /dev/write-times").split()]

    before = times()
    wait_until(lambda: times() != before, "the guest writes", SECONDS)
    return times()


def test_guest_keeps_writing_while_each_host_with_an_osd_reboots() -> None:
    with rolling_lab("rolling-ceph", guests_on=()) as lab:
        install_ceph(lab.env)
        guest, first = lab.add_guest("node1", pool=POOL), lab.env.first
        run_in_guest(lab, guest, WRITER)
        boot_ids = ask_for_reboot(lab.env, NAMES)

        first.path(HOLD_FILE).touch()
        with lab.roll(blixard_ceph_timeout=10) as run:
            assert "Ceph does not allow" in run.fails()
        assert rebooted_hosts(lab.env, boot_ids) == ["node1"]
        wait_for_next_write(lab, guest)

        with lab.roll() as run:
            wait_until(
                lambda: run.is_over or any(h.find("ceph_may_stop") for h in lab.env.hosts.values()),
                "the playbook waits for Ceph",
                SECONDS,
            )
            first.path(HOLD_FILE).unlink()
            first.run("systemctl", "start", "ceph-osd@0")
            run.succeeds()
        assert sorted(rebooted_hosts(lab.env, boot_ids)) == list(NAMES)
        times = wait_for_next_write(lab, guest)
        longest_gap = max(later - earlier for earlier, later in pairwise(times))
        print(f"{len(times)} writes without an error, at most {longest_gap} s apart")
        lab.check_pings()
