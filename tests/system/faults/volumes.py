"""Faults of volumes with real qcow2 files: full disks, kill -9, and lost or damaged files."""

from __future__ import annotations

import threading
import time

from blixard.model.errors import BlixardError, Code
from blixard.model.vm import DiskSpec, VmSpec, VmState
from blixard.model.volume import Volume, VolumeState
from tests.support.waiting import wait_until
from tests.system.faults.disks import PAGE, filled
from tests.system.faults.environment import (
    LIBVIRT_URI,
    TIMEOUT_SECONDS,
    Environment,
    Unable,
    daemon_environment,
    is_libvirt_available,
    require,
)
from tests.system.faults.guests import DISK

NAME = "flt-data"
INSTANTS = 8
"""The number of kill instants that `volume_killed` spreads over KILLED_SECONDS."""
KILLED_SECONDS = 0.084
TABLES_MIB = 64 * 1024 * 1024  # so large that the qcow2 tables do not fit on the file system


def full_disk_volume() -> str:
    """no space to create or to grow a volume"""
    _need_libvirt()
    message, created = "", 0
    with daemon_environment(
        libvirt=LIBVIRT_URI, mounts={"data/volumes": "size=1m,mode=711"}
    ) as env:
        root = env.daemon.data_dir / "volumes"
        for pages in (0, 1, 16, 32, 48, 49, 64):
            with env.expect_unchanged():
                with filled(root, pages * PAGE):
                    volume = _create(env, 8)
                    if volume.state is VolumeState.FAILED:
                        require("No space left" in volume.message, volume.message)
                        left = [path.name for path in root.iterdir() if path.name != "filler"]
                        require(not left, f"partial files remain: {left}")
                        message = volume.message
                    else:
                        created += 1
                # With free space, the volume is created automatically.
                wait_until(lambda: _is_ready(env, 8), lambda: str(env.client.volume(NAME)))
                _delete(env)
        require(
            bool(message) and created > 0,
            f"expected failures and successes: {message!r}, {created} created",
        )
        _create(env, 8)
        before = _call_and_wait(env, lambda: env.client.resize_volume(NAME, TABLES_MIB))
        require(before.state is VolumeState.FAILED, str(before))
        require("No space left" in before.message, before.message)
        require(before.seen_mib == 8, f"its size became {before.seen_mib} MiB")
        _delete(env)
        require(not [*root.iterdir()], "files remain")
    return f"the volume has failed: {message}; it is created once there is space"


def volume_killed() -> str:
    """the daemon killed (kill -9) at many instants while a volume is created, grown and deleted"""
    _need_libvirt()
    with daemon_environment(libvirt=LIBVIRT_URI) as env:
        root = env.daemon.data_dir / "volumes"
        for step in range(INSTANTS):
            wait = KILLED_SECONDS * step / (INSTANTS - 1)
            _kill_during(env, wait, lambda: env.client.create_volume(NAME, 8))
            if not _exists(env):
                continue  # killed before it was recorded
            wait_until(lambda: _is_ready(env, 8), lambda: str(env.client.volume(NAME)))
            _kill_during(env, wait, lambda: env.client.resize_volume(NAME, 16))
            size = env.client.volume(NAME).size_mib
            wait_until(lambda s=size: _is_ready(env, s), lambda: str(env.client.volume(NAME)))
            files = [path.name for path in root.iterdir()]
            require(files == [f"{env.client.volume(NAME).uuid}.qcow2"], f"files: {files}")
            _kill_during(env, wait, lambda: env.client.delete_volume(NAME))
            # Use a single call, because the volume may disappear at any moment.
            if any(volume.state is not VolumeState.DELETING for volume in env.client.volumes()):
                env.client.delete_volume(NAME)
            wait_until(lambda: not _exists(env), lambda: "the volume is still there")
            require(not [*root.iterdir()], f"files are left: {[*root.iterdir()]}")
    return "after each restart the volume matches its record, and no files remain"


def volume_lost() -> str:
    """a volume's file deleted or overwritten outside Blixard"""
    _need_libvirt()
    message = ""
    with daemon_environment(libvirt=LIBVIRT_URI) as env:
        env.image(data=DISK)
        vm = env.vm(env.daemon.name)
        _create(env, 8)
        env.client.update_vm(VmSpec(name=vm.spec.name, disks=(DiskSpec(volume=NAME),)))
        file = env.daemon.data_dir / "volumes" / f"{env.client.volume(NAME).uuid}.qcow2"
        _start(env, vm.spec.name, VmState.RUNNING)
        content = file.read_bytes()
        for damage in (b"", b"\0" * len(content)):
            env.client.stop_vm(vm.spec.name, force=True)
            wait_until(
                lambda: _state(env, vm.spec.name) is VmState.STOPPED, lambda: "the VM did not stop"
            )
            file.unlink()
            if damage:
                file.write_bytes(damage)
            message = _start(env, vm.spec.name, VmState.FAILED)
            require(NAME in message and file.name in message, message)
            require(file.exists() == bool(damage), "the file was replaced with an empty volume")
            file.write_bytes(content)
            _start(env, vm.spec.name, VmState.RUNNING)
    return f"the next start fails: {message}; the file is not replaced with an empty volume"


def _need_libvirt() -> None:
    if not is_libvirt_available():
        raise Unable(f"{LIBVIRT_URI} cannot be opened")


def _create(env: Environment, size_mib: int) -> Volume:
    return _call_and_wait(env, lambda: env.client.create_volume(NAME, size_mib))


def _call_and_wait(env: Environment, call: object) -> Volume:
    assert callable(call)
    call()
    return env.client.volume(NAME, wait_seconds=TIMEOUT_SECONDS)


def _is_ready(env: Environment, size_mib: int) -> bool:
    volume = env.client.volume(NAME)
    return (volume.state, volume.seen_mib) == (VolumeState.READY, size_mib)


def _delete(env: Environment) -> None:
    env.client.delete_volume(NAME)
    wait_until(lambda: not _exists(env), lambda: "the volume is still there")


def _exists(env: Environment) -> bool:
    return any(volume.name == NAME for volume in env.client.volumes())


def _kill_during(env: Environment, seconds: float, call: object) -> None:
    """Make a call, kill the daemon `seconds` after the call began, and restart the daemon."""
    assert callable(call)

    def attempt() -> None:
        try:
            call()
        except BlixardError as error:
            require(error.code in {Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED}, str(error))

    thread = threading.Thread(target=attempt)
    thread.start()
    time.sleep(seconds)
    env.daemon.kill()
    thread.join(TIMEOUT_SECONDS)
    env.daemon.start()


def _state(env: Environment, name: str) -> VmState:
    return env.client.vm(name).status.state


def _start(env: Environment, name: str, wanted: VmState) -> str:
    env.client.start_vm(name)
    wait_until(lambda: _state(env, name) is wanted, lambda: str(env.client.vm(name).status))
    return env.client.vm(name).status.message


FAULTS = (full_disk_volume, volume_killed, volume_lost)
