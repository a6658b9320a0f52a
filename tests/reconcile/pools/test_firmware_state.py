"""Lost firmware state neither reaches a shared pool nor travels with a migration."""

from __future__ import annotations

from typing import Any

from blixard.hypervisor.contract.backend import DomainState
from blixard.model.operation import OperationState
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.vm.takeover import FailoverFiles, load_boot_state
from blixard.state.vm.firmware_state import lost_firmware
from tests.reconcile.pools.test_hosts import hosts
from tests.support.clusters.in_process_hosts import Hosts
from tests.support.vm.foreign_vms import TPM_STATE
from tests.support.waiting import until

__all__ = ["hosts"]


async def running_with_tpm(hosts: Hosts, **fields: Any) -> VmRecord:
    uuid = (await hosts.vm(tpm=True, **fields)).uuid
    await hosts["n1"].stop()
    hosts["n1"].layout.vm(uuid).tpm_state.write_bytes(TPM_STATE)
    await hosts["n1"].start()
    await hosts.until(lambda: bool(hosts.state.vms[uuid].firmware_state))
    return hosts.state.vms[uuid]


async def test_copy_in_the_pool_survives_a_loss_and_replaces_the_file(hosts: Hosts) -> None:
    vm = await running_with_tpm(hosts, pool="nas")
    ports, path = hosts["n1"].vm_ports, hosts["n1"].layout.vm(vm.uuid).tpm_state
    await until(lambda: load_boot_state(ports, vm), holds=lambda copy: copy.tpm)
    path.write_bytes(TPM_STATE[:-1])
    await FailoverFiles(ports).save(vm, "nas")
    assert (await load_boot_state(ports, vm)).tpm == TPM_STATE
    await hosts["n1"].backend.crash(vm.uuid)
    await until(lambda: path.read_bytes() == TPM_STATE, "the file is back")


async def test_guest_without_its_tpm_state_is_neither_sent_nor_restarted(hosts: Hosts) -> None:
    vm = await running_with_tpm(hosts)
    path = hosts["n1"].layout.vm(vm.uuid).tpm_state

    async def expect_refusal(guest: DomainState, *, offline: bool = True) -> None:
        operation = await hosts.wait_finished(hosts.migrate("web1", "n2", offline=offline))
        assert operation.state is OperationState.FAILED
        assert "has lost the TPM state" in operation.message
        assert await hosts.domain_states(vm.uuid) == {"n1": guest}

    def lose_at_shutdown(uuid: str) -> bool:
        path.write_bytes(b"")
        return False

    path.unlink()
    await expect_refusal(DomainState.RUNNING, offline=False)
    await expect_refusal(DomainState.RUNNING)
    path.write_bytes(TPM_STATE)
    hosts["n1"].faults.ignores_power_button = lose_at_shutdown
    await expect_refusal(DomainState.STOPPED)
    await hosts.until(lambda: bool(lost_firmware(hosts.state.vms[vm.uuid])))
