"""A lost TPM state or lost UEFI variables stay lost, and never displace a good copy."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET

from blixard.hypervisor.fake import content
from blixard.hypervisor.host.layout import VmFiles
from blixard.model.vm import Firmware
from tests.daemon.replication.test_failover_and_restore import REPLICATED, Pair, pair
from tests.daemon.vm.test_lost_disks import contents, follow_advice
from tests.support.vm.foreign_vms import TPM_STATE, VARIABLES

__all__ = ["pair"]
pytestmark = pytest.mark.slow


def files(pair: Pair) -> VmFiles:
    vm = pair.first.state.vm("db")
    return pair.layout(vm.node).vm(vm.uuid)


async def create(pair: Pair, **fields: Any) -> None:
    await pair.vm("db", "node2", firmware=Firmware.UEFI, tpm=True, **fields)


async def write_state_and_stop(pair: Pair) -> None:
    """Write the files that a real guest would have written."""
    files(pair).tpm_state.write_bytes(TPM_STATE)
    files(pair).nvram.write_bytes(VARIABLES)
    await pair.run("vm stop db")


async def test_loss_blocks_every_copy_and_the_restore_spares_the_rest(pair: Pair) -> None:
    await create(pair)
    await write_state_and_stop(pair)
    await pair.run("vm backup create db")
    content.write(files(pair).disk, 0, b"newer than the backup")
    files(pair).tpm_state.write_bytes(newer_tpm := TPM_STATE[:-4] + b"more")
    expected = contents(pair)
    files(pair).nvram.write_bytes(VARIABLES[:4096])
    for command in (
        "backup create db",
        f"export db {pair.root}/db.tar",
        "migrate db --to node1",
        "snapshot create db s1",
        "clone db copy --no-tpm",
        "start db",
    ):
        assert "has lost the UEFI variable store" in await pair.run(f"vm {command}", 1), command
    assert "has lost the UEFI" in await pair.run("vm clone db refused --no-tpm", 1)
    assert "refused" not in await pair.run("vm list")
    assert "(firmware state lost)" in await pair.run("vm list")
    await follow_advice(pair)
    assert contents(pair) == expected
    assert files(pair).nvram.read_bytes() == VARIABLES
    assert files(pair).tpm_state.read_bytes() == newer_tpm


async def test_replica_keeps_its_state_and_gets_the_last_writes(pair: Pair) -> None:
    await create(pair, protect=REPLICATED)
    await write_state_and_stop(pair)
    await pair.run("vm backup create db")
    await pair.run("vm start db")
    files(pair).tpm_state.unlink()
    content.write(files(pair).disk, 0, b"written after the loss")
    expected = contents(pair)
    assert "clean shutdown" in await pair.run("vm backup create db", 1)
    await pair.run("vm stop db")
    await pair.until(lambda state: state.vm("db").firmware_state.lost)
    assert "overwrite the replica" in await pair.run(
        "vm recreate-disk db --firmware-state --yes", 1
    )
    assert "newer than the backup" in await pair.run("vm backup restore-firmware db", 1)
    await follow_advice(pair)
    assert (contents(pair), files(pair).tpm_state.read_bytes()) == (expected, TPM_STATE)


async def test_modules_replace_the_lost_state_once(pair: Pair) -> None:
    await create(pair)
    await write_state_and_stop(pair)
    await pair.run("vm backup create db")
    path = files(pair).tpm_state
    for module, options, expected in (
        ("backup", {"state": "firmware_restored"}, TPM_STATE),
        ("vm_recreate_disk", {"firmware_state": True}, False),
    ):
        path.write_bytes(b"")
        await pair.run("vm start db", 1)
        results = [
            await pair.task(module, name="db", check=check, **options)
            for check in (True, False, False)
        ]
        assert [result["changed"] for result in results] == [True, True, False]
        await pair.run("vm start db")
        assert (path.exists() and path.read_bytes()) == expected
        await pair.run("vm stop db")
    assert files(pair).nvram.read_bytes() == VARIABLES


async def test_copies_from_before_the_first_boot(pair: Pair) -> None:
    await create(pair)
    await pair.run("vm stop db")
    await pair.run("vm backup create db")
    await pair.run("vm snapshot create db unused")
    files(pair).tpm_state.write_bytes(b"")  # The node has never seen this file intact.
    assert "lacks the TPM state" in await pair.run("vm backup restore-firmware db", 1)
    files(pair).tpm_state.write_bytes(TPM_STATE)
    await pair.run("vm start db")
    await pair.run("vm snapshot revert db unused --yes")
    await pair.run("vm start db")
    assert pair.first.state.vm("db").firmware_state is UNSET
    assert "lacks the TPM state" in await pair.run("vm backup restore db --name copy")


async def test_variables_without_keys_are_not_restored_for_secure_boot(pair: Pair) -> None:
    await create(pair)
    await write_state_and_stop(pair)
    await pair.run("vm backup create db")
    await pair.run("vm update db --secure-boot")
    await pair.run("vm start db")  # The other file of variables is new, and not lost.
    await pair.run("vm stop db")
    files(pair).uefi_variables(secure_boot=True).write_bytes(b"")
    assert "lacks the UEFI variable store" in await pair.run("vm backup restore-firmware db", 1)
