"""The part of a recorded history in which a clone waits for its migration."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.vm import Power, VmSpec, VmState
from tests.state.ha_history import Log


def append_clone_commands(entries: list[bytes]) -> None:
    """Extend a history that has the nodes h1 and h2."""
    log = Log(entries)
    image = log.state.images_sorted()[0]
    source, clone = (
        VmRecord(
            name=name,
            uuid=name,
            spec=VmSpec(name=name, image=image.key, vcpus=1, memory_mib=64),
            node="h1",
            image=image.key,
            image_sha256=image.sha256,
            image_format=image.format,
            disk_bytes=image.virtual_size_bytes,
        )
        for name in ("clone-source", "placed-clone")
    )
    log.accept(c.CreateVm(vm=source))
    log.accept(c.ReportVm(uuid=source.uuid, report=VmReport(state=VmState.STOPPED)), "h1")
    clone = replace(clone, clone_of=source.uuid, power=Power.RUNNING, power_generation=1)
    log.refuse(c.CreateVm(vm=replace(clone, clone_target="removed")))
    log.accept(c.CreateVm(vm=replace(clone, clone_target="h2")))
    log.accept(c.CloneMade(uuid=clone.uuid), "h1")
    log.accept(c.ChangeVm(uuid=clone.uuid, expect_revision=1, spec=clone.spec, home="h1"))
