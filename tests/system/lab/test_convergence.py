"""Live migrations of busy guests on Debian 13, over a link that makes each pass last minutes."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.model.operation import OperationKind, OperationState
from blixard.model.vm import Power, VmSpec
from tests.support.waiting import is_unavailable, wait_until
from tests.system.lab.drains.by_playbook import rolling
from tests.system.lab.drains.nodes import ask_for_reboot, rebooted_hosts
from tests.system.lab.moves import files_guest, slow_link
from tests.system.lab.moves.cluster import NAMES, WITNESS, LabEnvironment, lab_environment
from tests.system.lab.moves.guest import Logs

pytestmark = [pytest.mark.benchmark, pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(7200)]

NAME = "busy"
WAIT_SECONDS = 900
# The blocks of random data are too far apart for the compression to find their repetition. Each
# second of uptime has its own part of the file, so the guest catches up if it was held back.
_BLOCK_MIB = 8
_PART_BYTES = slow_link.PAGES_PER_SECOND * slow_link.PAGE_BYTES
_USER_DATA = f"""#!/bin/sh
mkdir /files && mount -t tmpfs -o size=100% tmpfs /files && cd /files || exit
head -c {_BLOCK_MIB * slow_link.MIB} /dev/urandom >block
for _ in $(seq {slow_link.USED_MIB // _BLOCK_MIB}); do cat block; done >data || exit
IFS=. read written _ </proc/uptime
while sleep 1; do
    IFS=. read now _ </proc/uptime
    part=$((written % {slow_link.USED_MIB * slow_link.MIB // _PART_BYTES}))
    dd if=/dev/urandom of=data bs={_PART_BYTES} seek=$part count=$((now - written)) conv=notrunc
    written=$now
    : >writing
done 2>/dev/null &
"""


def limit_link(env: LabEnvironment) -> None:
    env.lab("up", "--hosts", str(len(NAMES)), "--rate", slow_link.LINK_RATE)
    env.make_witness_leader()


def guest_boot_id(env: LabEnvironment) -> str:
    """Wait until the guest has written again, and return its boot ID."""
    script = "rm /files/writing && cat /proc/sys/kernel/random/boot_id"
    command = ("blixard", "vm", "exec", NAME, "--", "sh", "-c", script)
    return wait_until(
        lambda: env.first.run(*command, check=False, seconds=WAIT_SECONDS),
        "the guest writes",
        WAIT_SECONDS,
        poll_seconds=5,
    )


def test_rolling_migration_moves_a_guest_that_converges_for_minutes(tmp_path: Path) -> None:
    with lab_environment("converging", release="trixie") as env:
        client, image = env.cluster_client, tmp_path / "linux.raw"
        files_guest.write_image(image, 0)
        client.upload_image(image, NAME, "1")
        memory_mib = slow_link.USED_MIB + 160
        spec = VmSpec(name=NAME, image=NAME, memory_mib=memory_mib, user_data=_USER_DATA)
        # The leader reboots last, and a reboot lifts a host's rate limit. Only the drain is
        # therefore slow, and not the guest's return.
        client.create_vm(spec, power=Power.RUNNING, on_node=WITNESS)
        boot_id = guest_boot_id(env)
        limit_link(env)
        host_boot_ids = ask_for_reboot(env, NAMES)

        with rolling(env) as run:
            wait_until(
                lambda: run.is_over or env.client().operations(vm=NAME),
                "the guest's host is drained",
                slow_link.MIGRATION_SECONDS_MAX,
                ignore=is_unavailable,
                poll_seconds=5,
            )
            later_seconds = slow_link.later_passes_seconds(
                env.hosts[WITNESS], NAME, lambda: run.is_over or client.vm(NAME).node != WITNESS
            )
            run.succeeds()

        migrations = [op for op in client.operations() if op.kind is OperationKind.MIGRATE_VM]
        print(f"passes after the first: {later_seconds:.0f} s", *migrations, sep="\n")
        assert [migration.state for migration in migrations] == [OperationState.COMPLETED] * 2
        assert rebooted_hosts(env, host_boot_ids) == list(NAMES)
        assert client.vm(NAME).node == WITNESS
        assert guest_boot_id(env) == boot_id
        assert later_seconds >= slow_link.LATER_PASSES_SECONDS_MIN, "the guest was too idle"


def test_guest_that_cannot_converge_keeps_running_on_the_source(tmp_path: Path) -> None:
    with lab_environment("diverging", release="trixie") as env:
        client, image, memory_mib = env.cluster_client, tmp_path / "writer.raw", 32
        image.write_bytes(slow_link.boot_sector(memory_mib, 16 * slow_link.PAGES_PER_SECOND))
        client.upload_image(image, NAME, "1")
        limit_link(env)
        spec = VmSpec(name=NAME, image=NAME, memory_mib=memory_mib)
        client.create_vm(spec, power=Power.RUNNING, on_node=NAMES[0])
        with Logs([env.first], client.vm(NAME).uuid) as logs:
            wait_until(lambda: slow_link.BOOTED in "".join(logs.read()), "the guest has booted")

            ended = client.wait_operation(client.migrate_vm(NAME, NAMES[1]).id)

            print(ended)
            assert ended.state is OperationState.FAILED
            assert "did not converge: the guest dirties its memory" in ended.message
            assert "--offline" in ended.message
            assert client.vm(NAME).node == NAMES[0]
            printed = logs.read()
            wait_until(lambda: logs.read() != printed, "the guest keeps running")
            assert "".join(logs.read()).count(slow_link.BOOTED) == 1
            assert "shortened QEMU's send queues" in env.first.run("journalctl", "-u", "blixardd")
