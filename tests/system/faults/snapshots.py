"""Faults around snapshots of real guests."""

from __future__ import annotations

import signal

from blixard.model.errors import BlixardError, Code
from blixard.model.vm import SnapshotState, Vm, VmState
from tests.support.waiting import wait_until
from tests.system.faults.disks import filled
from tests.system.faults.environment import (
    LIBVIRT_URI,
    Environment,
    Unable,
    daemon_environment,
    is_libvirt_available,
    require,
)
from tests.system.faults.guests import DISK, running


def full_disk_snapshot() -> str:
    """no space for a snapshot of a running VM"""
    if not is_libvirt_available():
        raise Unable(f"{LIBVIRT_URI} cannot be opened")
    with daemon_environment(libvirt=LIBVIRT_URI, mounts={"data/vms": "size=4m,mode=711"}) as env:
        env.image(data=DISK)
        vm = env.vm(env.daemon.name, start=True)
        message = ""
        with filled(env.daemon.data_dir / "vms", 0):
            env.client.create_snapshot(vm.spec.name, "s1")
            try:
                env.client.wait_snapshot(vm.spec.name, "s1")
            except BlixardError as error:
                require(error.code is Code.RESOURCE_EXHAUSTED, f"{error.code}: {error}")
                message = str(error)
            require(bool(message), "the snapshot did not fail")
            state = env.client.vm(vm.spec.name).status.state
            require(state is VmState.RUNNING, f"the guest is {state}")
        env.client.stop_vm(vm.spec.name, force=True)
        _until(env, vm, lambda current: current.status.state is VmState.STOPPED)
        env.client.create_snapshot(vm.spec.name, "s1")
        snapshot = env.client.wait_snapshot(vm.spec.name, "s1").snapshot
        require(snapshot is not None and snapshot.state is SnapshotState.READY, str(snapshot))
    return f"the guest keeps running: {message}"


def snapshot_removed() -> str:
    """virsh snapshot-delete outside Blixard"""
    with running() as (env, vm):
        env.client.create_snapshot(vm.spec.name, "s1")
        env.client.wait_snapshot(vm.spec.name, "s1")
        env.virsh("snapshot-delete", vm.uuid, "s1")
        env.virsh("suspend", vm.uuid)  # triggers a reconciliation
        _until(env, vm, lambda current: current.snapshots[0].state is SnapshotState.FAILED)
        message = env.client.vm(vm.spec.name).snapshots[0].message
        env.client.delete_snapshot(vm.spec.name, "s1")
        require(
            env.client.wait_snapshot(vm.spec.name, "s1").snapshot is None, "the snapshot remains"
        )
    return f"the snapshot has failed: {message}"


def daemon_killed_in_revert() -> str:
    """kill -9 of the daemon while a VM is reverted"""
    with running() as (env, vm):
        env.client.create_snapshot(vm.spec.name, "s1")
        env.client.wait_snapshot(vm.spec.name, "s1")
        for _ in range(3):
            env.client.revert_vm(vm.spec.name, "s1")
            env.daemon.stop(signal.SIGKILL)
            env.daemon.start()
            current = env.client.wait_snapshot(vm.spec.name, "s1").vm
            require(
                current is not None and current.reverting_to == "", "the revert is still pending"
            )
            require(current is not None and current.status.state is VmState.RUNNING, str(current))
    return "the VM is reverted once, and is running"


def _until(env: Environment, vm: Vm, condition: object) -> None:
    assert callable(condition)
    wait_until(
        lambda: condition(env.client.vm(vm.spec.name)), lambda: str(env.client.vm(vm.spec.name))
    )


FAULTS = (full_disk_snapshot, snapshot_removed, daemon_killed_in_revert)
