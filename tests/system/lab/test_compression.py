"""A Linux guest's memory is intact after compressed live migrations on Debian 13."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.model.operation import DataPath, Operation, OperationState
from blixard.model.vm import Power, VmSpec
from tests.support.waiting import wait_until
from tests.system.lab.moves import files_guest
from tests.system.lab.moves.cluster import NAMES, LabEnvironment, lab_environment

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

NAME = "files"
FILES_MIB = 96
WAIT_SECONDS = 900
# The guest overwrites each buffer in place, alternately with data and with zeros. It checks a
# buffer first, so a page that a migration has left stale is found. A buffer is large enough to fill
# several of QEMU's packets with zero pages alone.
USER_DATA = f"""{files_guest.BOOT_SCRIPT}
cd /files
md5sum kept/* >sums
cat kept/* | head -c 2097152 >data
head -c 2097152 /dev/zero >zeros
for buffer in 1 2 3 4; do cp zeros $buffer; done
old=zeros new=data
echo 0 >rounds
while :; do
    for buffer in 1 2 3 4; do
        cmp -s $old $buffer || echo "buffer $buffer lacked its $old" >>damage
        dd if=$new of=$buffer bs=1M conv=notrunc 2>/dev/null
    done
    swap=$old old=$new new=$swap
    echo round >>rounds
done &
"""
_CHECK = """
cd /files || exit
goal=$(($(wc -l <rounds) + 2))
md5sum -c sums | grep -v ': OK$'
while [ "$(wc -l <rounds)" -lt $goal ]; do sleep 1; done
cat damage 2>/dev/null
echo checked
"""


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabEnvironment]:
    with lab_environment("compression", release="trixie", data_path=DataPath.NATIVE) as created:
        start_guest(created, tmp_path_factory.mktemp("image") / "files.raw")
        created.lab("up", "--hosts", str(len(NAMES)), "--rate", "400mbit")
        yield created


def start_guest(env: LabEnvironment, image: Path) -> None:
    files_guest.write_image(image, FILES_MIB)
    env.client().upload_image(image, NAME, "1")
    spec = VmSpec(name=NAME, image=NAME, memory_mib=320, user_data=USER_DATA)
    env.client().create_vm(spec, power=Power.RUNNING, on_node=NAMES[0])
    wait_until(lambda: run_in_guest(env, "cat /files/rounds"), "the guest writes", WAIT_SECONDS)


def run_in_guest(env: LabEnvironment, script: str) -> str:
    command = (
        "blixard",
        "vm",
        "exec",
        NAME,
        f"--timeout={WAIT_SECONDS}s",
        "--",
        "sh",
        "-c",
        script,
    )
    return env.first.run(*command, check=False, seconds=WAIT_SECONDS)


def assert_memory_is_intact(env: LabEnvironment) -> None:
    wait_until(lambda: run_in_guest(env, "echo up"), "the guest agent responds", WAIT_SECONDS)
    assert run_in_guest(env, _CHECK) == "checked\n"


def other_node(env: LabEnvironment) -> str:
    return NAMES[1] if env.client().vm(NAME).node == NAMES[0] else NAMES[0]


def assert_compressed(operation: Operation, reason: str) -> None:
    assert operation.data_path is not None
    assert operation.data_path.compression == "zstd", operation.data_path
    assert str(operation.data_path.compression_reason).startswith(reason)


@pytest.mark.parametrize(
    ("limit", "reason"),
    [(0, "the link carries about"), (0, "the link carries about"), (20, "the rate is limited")],
    ids=["slow link", "slow link, back", "limit"],
)
def test_memory_is_intact(env: LabEnvironment, limit: int, reason: str) -> None:
    client, target = env.client(), other_node(env)
    assert_compressed(client.migrate_vm(NAME, target, mib_per_second=limit, dry_run=True), reason)
    operation = client.migrate_vm(NAME, target, mib_per_second=limit)
    operation = client.wait_operation(operation.id, timeout_seconds=WAIT_SECONDS)
    assert operation.state is OperationState.COMPLETED, operation.message
    assert_compressed(operation, reason)
    assert operation.progress.bytes_total > FILES_MIB * files_guest.MIB // 2
    assert_memory_is_intact(env)


def test_cancelled_migration_leaves_the_guest_able_to_migrate_uncompressed(
    env: LabEnvironment,
) -> None:
    client, target = env.client(), other_node(env)
    operation = client.migrate_vm(NAME, target, mib_per_second=1)
    for update in client.follow_operation(operation.id):
        operation = update
        if update.message == "copying memory" and not update.cancelling:
            client.cancel_operation(update.id)
    assert operation.state is OperationState.CANCELLED, operation.message
    assert_compressed(operation, "the rate is limited")
    # The tunnel has no parallel connections, so a leftover parameter of QEMU would break it.
    env.hosts[target].set_data_path("tunnel")
    env.make_witness_leader()
    operation = client.migrate_vm(NAME, target)
    operation = client.wait_operation(operation.id, timeout_seconds=WAIT_SECONDS)
    assert operation.state is OperationState.COMPLETED, operation.message
    assert operation.data_path is not None and not operation.data_path.compression
    assert_memory_is_intact(env)
