"""The part of a recorded history in which VMs compete for a host device."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.replicated import commands as c
from blixard.model.replicated.cpus import ReportCpuTopology
from blixard.model.replicated.devices import DropDeviceClass, PutDeviceClass, ReportDevices
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.vm import Power, VmSpec, VmState
from tests.state.ha_history import Log
from tests.support.cpus import topology
from tests.support.devices import AUDIO, GPU, NIC, VIRTUAL_FUNCTION, cards, split_card


def append_device_commands(entries: list[bytes]) -> None:
    """Extend a history that has the node h2."""
    log = Log(entries)
    image = log.state.images_sorted()[0]
    holder, rival = (
        VmRecord(
            name=name,
            uuid=name,
            spec=VmSpec(name=name, image=image.key, vcpus=1, memory_mib=64, devices=devices),
            node="h2",
            image=image.key,
            image_sha256=image.sha256,
            image_format=image.format,
            disk_bytes=image.virtual_size_bytes,
        )
        for name, devices in (("device-holder", ("gpu", "nic")), ("device-rival", ("audio",)))
    )
    log.accept(ReportDevices(devices=(*cards(1), VIRTUAL_FUNCTION)), "h2")
    log.refuse(c.CreateVm(vm=holder))
    for spec in (GPU, AUDIO, NIC):
        log.accept(PutDeviceClass(spec=spec))
    log.accept(c.CreateVm(vm=holder))
    log.refuse(c.CreateVm(vm=rival))
    log.refuse(PutDeviceClass(spec=replace(GPU, tenants=()), expect_revision=1))
    log.refuse(DropDeviceClass(name="gpu"))
    log.accept(DropDeviceClass(name="audio"))
    log.accept(c.ReportVm(uuid=holder.uuid, report=VmReport(state=VmState.STOPPED)), "h2")
    log.accept(ReportDevices(devices=(*split_card(2), VIRTUAL_FUNCTION)), "h2")
    start = c.ChangeVm(uuid=holder.uuid, expect_revision=1, spec=holder.spec, power=Power.RUNNING)
    log.accept(start)
    spec_without_gpu = replace(holder.spec, devices=("nic",))
    log.accept(c.ChangeVm(uuid=holder.uuid, expect_revision=2, spec=spec_without_gpu))
    dedicated = replace(rival, spec=replace(rival.spec, devices=(), dedicated_cpus=True))
    log.refuse(c.CreateVm(vm=dedicated))
    log.accept(ReportCpuTopology(topology=topology(2, 2)), "h2")
    log.accept(c.CreateVm(vm=dedicated))
