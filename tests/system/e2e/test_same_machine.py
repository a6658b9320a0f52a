"""After hot-plugs and removals, each operation that defines a domain again yields the same machine.

The daemons share this host's libvirt, so a host is lost by killing its daemon and removing its
domains. Migrations need two hosts: see tests/system/lab/test_same_machine.py.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from blixard.client import Client
from blixard.model.standby import Protect
from blixard.model.vm import VmSpec, WaitCondition
from tests.support.clusters.site import Site, run_cli
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.programs.stale_domains import remove_domains, virsh
from tests.support.vm.visible_machine import (
    SECONDS,
    create_with_history,
    guest_view,
    visible_machine,
)
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(3600)]

NAME, COPY = f"fw{os.getpid()}", f"copy{os.getpid()}"


class Operations:
    """Each operation begins with the stopped VM `NAME`, and returns the name of its result."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        self._site = Site(self._new_daemon, stack.enter_context(scratch_directory()))
        self._site.settings |= {"vm.backend": "libvirt", "vm.accelerator": "tcg"}
        self._use(self._site.host("n1"))

    def machine(self, name: str) -> list[str]:
        self._wait(WaitCondition.DEFINED, WaitCondition.APPLIED, name=name)
        vm = self.client.vm(name)
        assert "outside Blixard" not in vm.status.message
        return visible_machine(virsh("dumpxml", "--inactive", vm.uuid), vm.spec)

    def stop(self) -> None:
        self.client.stop_vm(NAME, force=True)
        self._wait(WaitCondition.STOPPED)

    def delete(self, name: str) -> None:
        disks = self.client.vm(name).spec.disks
        self.client.delete_vm(name, force=True)
        self._wait(WaitCondition.ABSENT, name=name)
        for disk in disks:
            run_cli(self._daemon, f"volume delete {disk.volume} --yes")

    def change_of_settings(self) -> str:
        for memory_mib in (256, 192):
            self.client.update_vm(VmSpec(name=NAME, memory_mib=memory_mib))
            self._wait_for_domain(f">{memory_mib * 1024}</memory>")
        return NAME

    def removed_domain(self) -> str:
        assert virsh("undefine", "--checkpoints-metadata", self.client.vm(NAME).uuid)
        self._wait_for_domain("</domain>")
        return NAME

    def snapshot_revert(self) -> str:
        self.client.create_snapshot(NAME, "before")
        self.client.wait_snapshot(NAME, "before", timeout_seconds=SECONDS)
        self.change_of_settings()
        self.client.revert_vm(NAME, "before")
        self._wait(WaitCondition.STOPPED)
        self.client.delete_snapshot(NAME, "before")
        wait_until(lambda: not self.client.vm(NAME).snapshots, "the snapshot is deleted")
        return NAME

    def clone(self) -> str:
        self.client.clone_vm(NAME, VmSpec(name=COPY))
        return COPY

    def restore_as_copy(self) -> str:
        self.client.restore_vm(NAME, new_name=COPY)
        return COPY

    def restore_in_place(self) -> str:
        self.client.restore_vm(NAME, replace=True)
        return NAME

    def restore_keeping_volumes(self) -> str:
        self.client.restore_vm(NAME, replace=True, keep_volumes=True)
        return NAME

    def live_restore(self) -> str:
        self.client.restore_vm(NAME, replace=True, live=True)
        self._wait(WaitCondition.COPIED)
        self.stop()
        return NAME

    def restore_after_deletion(self) -> str:
        self.delete(NAME)
        self.client.restore_vm(NAME, keep_identity=True)
        return NAME

    def undelete(self) -> str:
        self.client.set_vm_retention(3600)
        self.client.delete_vm(NAME)
        self._wait(WaitCondition.ABSENT)
        self.client.undelete_vm(NAME)
        self._wait_for_domain("</domain>")
        return NAME

    def site_recovery(self) -> str:
        self._site.save(self._daemon)
        self._lose_host()
        self._use(self._site.restored_host("n2"))
        run_cli(self._daemon, "cluster recovery restore-vms --hosts-are-off")
        return NAME

    def restore_in_another_cluster(self) -> str:
        self._lose_host()
        self._use(self._site.host("n3"))
        self.client.restore_vm(NAME, keep_identity=True)
        return NAME

    def failover(self) -> str:
        others = [self._site.host(name, joins=self._daemon) for name in ("n4", "n5")]
        self.client.update_vm(VmSpec(name=NAME, protect=Protect(copies=1)))
        wait_until(
            lambda: bool((status := self.client.vm(NAME).status.protection) and status.taken_at_ms),
            "the VM has a replica",
        )
        self._lose_host()
        self._use(others[0])
        self.client.recover_vm(NAME, host_is_off=True)
        self._wait_for_domain("</domain>")
        return NAME

    def export_and_import(self) -> str:
        self.client.export_vm(NAME, archive := self._site.directory / "vm.tar")
        self.client.import_vm(archive, name=COPY)
        return COPY

    def _new_daemon(self, **options: Any) -> DaemonProcess:
        daemon = DaemonProcess(self._stack.enter_context(scratch_directory()), **options)
        self._stack.callback(remove_domains, daemon.data_dir)
        self._stack.callback(daemon.close)
        return daemon

    def _use(self, daemon: DaemonProcess) -> None:
        self._daemon = daemon
        self.client = self._stack.enter_context(Client(daemon.endpoint, timeout=SECONDS))

    def _lose_host(self) -> None:
        self._daemon.kill()
        remove_domains(self._daemon.data_dir)

    def _wait(self, *conditions: WaitCondition, name: str = NAME) -> None:
        self.client.wait_vm(name, conditions, timeout_seconds=SECONDS)

    def _wait_for_domain(self, text: str) -> None:
        uuid = self.client.vm(NAME).uuid
        wait_until(lambda: text in virsh("dumpxml", uuid), f"the domain has {text}")


OPERATIONS: tuple[Callable[[Operations], str], ...] = (
    Operations.change_of_settings,
    Operations.removed_domain,
    Operations.snapshot_revert,
    Operations.clone,
    Operations.restore_as_copy,
    Operations.restore_in_place,
    Operations.restore_keeping_volumes,
    Operations.live_restore,
    Operations.restore_after_deletion,
    Operations.undelete,
    Operations.site_recovery,
    Operations.restore_in_another_cluster,
    Operations.failover,
)


def test_every_operation_defines_the_same_machine(guest_image: Path) -> None:
    def check(operation: Callable[[Operations], str], expected: list[str]) -> None:
        name = operation(site)
        assert site.machine(name) == expected, operation.__name__
        print(f"{operation.__name__}: the same {len(expected)} parts")
        if name == COPY:
            site.delete(COPY)

    with ExitStack() as stack:
        site = Operations(stack)
        site.client.upload_image(guest_image, "tiny", "1")
        site.client.init_vm_backup_store("nas")
        create_with_history(site.client, NAME, "n1")
        seen = guest_view(site.client, NAME)
        assert sum("/pci0000:00/" in line for line in seen) == 7, seen
        site.client.backup_vm(NAME)
        site.stop()
        original = site.machine(NAME)

        for operation in OPERATIONS:
            check(operation, original)
        site.client.start_vm(NAME)
        assert guest_view(site.client, NAME) == seen

        site.stop()
        site.client.update_vm(
            VmSpec(name=NAME), update_mask=("disks",)
        )  # Archives have no volumes.
        check(Operations.export_and_import, site.machine(NAME))
