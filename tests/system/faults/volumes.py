"""Faults of volumes, with the files that QEMU uses: full disks, kill -9, files lost and damaged."""

from __future__ import annotations

import threading
import time

from blixard.model.errors import BlixardError, Code
from blixard.model.vm import DiskSpec, VmSpec, VmState
from blixard.model.volume import Volume, VolumeState
from tests.system.faults.disks import PAGE, filled
from tests.system.faults.environment import (
    LIBVIRT_URI,
    PATIENCE_SECONDS,
    Place,
    Unable,
    libvirt_answers,
    place,
    require,
    until,
)
from tests.system.faults.guests import DISK

NAME = "flt-data"
INSTANTS = 8
"""How many volume_killed() tries, over KILLED_SECONDS."""
KILLED_SECONDS = 0.084
TABLES_MIB = 64 * 1024 * 1024  # so large that its tables take more than the file system has


def full_disk_volume() -> str:
    """no space for a volume, when it is made and when it grows"""
    _need_libvirt()
    said, made = "", 0
    with place(libvirt=LIBVIRT_URI, mounts={"data/volumes": "size=1m,mode=711"}) as here:
        root = here.daemon.data_dir / "volumes"
        for pages in (0, 1, 16, 32, 48, 49, 64):
            with here.unharmed():
                with filled(root, pages * PAGE):
                    volume = _create(here, 8)
                    if volume.state is VolumeState.FAILED:
                        require("No space left" in volume.message, volume.message)
                        left = [path.name for path in root.iterdir() if path.name != "filler"]
                        require(not left, f"half-made files: {left}")
                        said = volume.message
                    else:
                        made += 1
                # Space again: it is made by itself.
                until(lambda: _ready(here, 8), lambda: str(here.client.volume(NAME)))
                _delete(here)
        require(bool(said) and made > 0, f"the sweep missed an end: {said!r}, {made} made")
        _create(here, 8)
        before = _settle(here, lambda: here.client.resize_volume(NAME, TABLES_MIB))
        require(before.state is VolumeState.FAILED, str(before))
        require("No space left" in before.message, before.message)
        require(before.seen_mib == 8, f"its size became {before.seen_mib} MiB")
        _delete(here)
        require(not [*root.iterdir()], "files are left")
    return f"the volume is failed and says: {said}; it is made once there is space"


def volume_killed() -> str:
    """the daemon killed (kill -9) while a volume is made, grows and goes, at many instants"""
    _need_libvirt()
    with place(libvirt=LIBVIRT_URI) as here:
        root = here.daemon.data_dir / "volumes"
        for step in range(INSTANTS):
            wait = KILLED_SECONDS * step / (INSTANTS - 1)
            _killed(here, wait, lambda: here.client.create_volume(NAME, 8))
            if not _known(here):
                continue  # killed before it was recorded
            until(lambda: _ready(here, 8), lambda: str(here.client.volume(NAME)))
            _killed(here, wait, lambda: here.client.resize_volume(NAME, 16))
            size = here.client.volume(NAME).size_mib
            until(lambda s=size: _ready(here, s), lambda: str(here.client.volume(NAME)))
            files = [path.name for path in root.iterdir()]
            require(files == [f"{here.client.volume(NAME).uuid}.qcow2"], f"files: {files}")
            _killed(here, wait, lambda: here.client.delete_volume(NAME))
            # In one look: it may go at any moment.
            if any(one.state is not VolumeState.DELETING for one in here.client.volumes()):
                here.client.delete_volume(NAME)
            until(lambda: not _known(here), lambda: "the volume is still there")
            require(not [*root.iterdir()], f"files are left: {[*root.iterdir()]}")
    return "it is whole after the restart, made, grown and removed as recorded; nothing is left"


def volume_lost() -> str:
    """a volume deleted and overwritten behind our back"""
    _need_libvirt()
    said = ""
    with place(libvirt=LIBVIRT_URI) as here:
        here.image(data=DISK)
        vm = here.vm(here.daemon.name)
        _create(here, 8)
        here.client.update_vm(VmSpec(name=vm.spec.name, disks=(DiskSpec(volume=NAME),)))
        file = here.daemon.data_dir / "volumes" / f"{here.client.volume(NAME).uuid}.qcow2"
        _start(here, vm.spec.name, VmState.RUNNING)
        content = file.read_bytes()
        for damage in (b"", b"\0" * len(content)):
            here.client.stop_vm(vm.spec.name, force=True)
            until(lambda: _state(here, vm.spec.name) is VmState.STOPPED, lambda: "it is on")
            file.unlink()
            if damage:
                file.write_bytes(damage)
            said = _start(here, vm.spec.name, VmState.FAILED)
            require(NAME in said and file.name in said, said)
            require(file.exists() == bool(damage), "an empty volume was put in its place")
            file.write_bytes(content)
            _start(here, vm.spec.name, VmState.RUNNING)
    return f"the next start fails: {said}; no empty volume takes its place"


def _need_libvirt() -> None:
    if not libvirt_answers():
        raise Unable(f"{LIBVIRT_URI} cannot be opened")


def _create(here: Place, size_mib: int) -> Volume:
    return _settle(here, lambda: here.client.create_volume(NAME, size_mib))


def _settle(here: Place, call: object) -> Volume:
    assert callable(call)
    call()
    return here.client.volume(NAME, wait_seconds=PATIENCE_SECONDS)


def _ready(here: Place, size_mib: int) -> bool:
    volume = here.client.volume(NAME)
    return (volume.state, volume.seen_mib) == (VolumeState.READY, size_mib)


def _delete(here: Place) -> None:
    here.client.delete_volume(NAME)
    until(lambda: not _known(here), lambda: "the volume is still there")


def _known(here: Place) -> bool:
    return any(volume.name == NAME for volume in here.client.volumes())


def _killed(here: Place, seconds: float, call: object) -> None:
    """Make a call and kill the daemon so long after it began; start it again."""
    assert callable(call)

    def attempt() -> None:
        try:
            call()
        except BlixardError as error:
            require(error.code in {Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED}, str(error))

    thread = threading.Thread(target=attempt)
    thread.start()
    time.sleep(seconds)
    here.daemon.kill()
    thread.join(PATIENCE_SECONDS)
    here.daemon.start()


def _state(here: Place, name: str) -> VmState:
    return here.client.vm(name).status.state


def _start(here: Place, name: str, wanted: VmState) -> str:
    here.client.start_vm(name)
    until(lambda: _state(here, name) is wanted, lambda: str(here.client.vm(name).status))
    return here.client.vm(name).status.message


FAULTS = (full_disk_volume, volume_killed, volume_lost)
