"""Faults around snapshots of real guests."""

from __future__ import annotations

import signal

from blixard.model.errors import BlixardError, Code
from blixard.model.vm import SnapshotState, Vm, VmState
from tests.system.faults.disks import filled
from tests.system.faults.environment import (
    LIBVIRT_URI,
    Place,
    Unable,
    libvirt_answers,
    place,
    require,
    until,
)
from tests.system.faults.guests import DISK, running


def full_disk_snapshot() -> str:
    """no space for a snapshot of a VM that runs"""
    if not libvirt_answers():
        raise Unable(f"{LIBVIRT_URI} cannot be opened")
    with place(libvirt=LIBVIRT_URI, mounts={"data/vms": "size=4m,mode=711"}) as here:
        here.image(data=DISK)
        vm = here.vm(here.daemon.name, start=True)
        said = ""
        with filled(here.daemon.data_dir / "vms", 0):
            here.client.create_snapshot(vm.spec.name, "s1")
            try:
                here.client.wait_snapshot(vm.spec.name, "s1")
            except BlixardError as error:
                require(error.code is Code.RESOURCE_EXHAUSTED, f"{error.code}: {error}")
                said = str(error)
            require(bool(said), "there was space")
            state = here.client.vm(vm.spec.name).status.state
            require(state is VmState.RUNNING, f"the guest is {state}")
        here.client.stop_vm(vm.spec.name, force=True)
        _until(here, vm, lambda now: now.status.state is VmState.STOPPED)
        here.client.create_snapshot(vm.spec.name, "s1")
        taken = here.client.wait_snapshot(vm.spec.name, "s1").snapshot
        require(taken is not None and taken.state is SnapshotState.READY, str(taken))
    return f"the guest runs on: {said}"


def snapshot_removed() -> str:
    """virsh snapshot-delete behind our back"""
    with running() as (here, vm):
        here.client.create_snapshot(vm.spec.name, "s1")
        here.client.wait_snapshot(vm.spec.name, "s1")
        here.virsh("snapshot-delete", vm.uuid, "s1")
        here.virsh("suspend", vm.uuid)  # so that somebody looks
        _until(here, vm, lambda now: now.snapshots[0].state is SnapshotState.FAILED)
        message = here.client.vm(vm.spec.name).snapshots[0].message
        here.client.delete_snapshot(vm.spec.name, "s1")
        require(here.client.wait_snapshot(vm.spec.name, "s1").snapshot is None, "it is left")
    return f"the snapshot is failed: {message}"


def daemon_killed_in_revert() -> str:
    """kill -9 of the daemon while a VM is reverted"""
    with running() as (here, vm):
        here.client.create_snapshot(vm.spec.name, "s1")
        here.client.wait_snapshot(vm.spec.name, "s1")
        for _ in range(3):
            here.client.revert_vm(vm.spec.name, "s1")
            here.daemon.stop(signal.SIGKILL)
            here.daemon.start()
            now = here.client.wait_snapshot(vm.spec.name, "s1").vm
            require(now is not None and now.reverting_to == "", "it is still pending")
            require(now is not None and now.status.state is VmState.RUNNING, str(now))
    return "it is taken back once, and runs"


def _until(here: Place, vm: Vm, holds: object) -> None:
    assert callable(holds)
    until(lambda: holds(here.client.vm(vm.spec.name)), lambda: str(here.client.vm(vm.spec.name)))


FAULTS = (full_disk_snapshot, snapshot_removed, daemon_killed_in_revert)
