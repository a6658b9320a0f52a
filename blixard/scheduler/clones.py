"""A VM that begins as a copy of another one's disk. Pure."""

from __future__ import annotations

import dataclasses

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.record import VmRecord
from blixard.model.vm import VmSpec
from blixard.model.vm_fields import BY_NAME, FIELDS
from blixard.scheduler import hardware, new_vm, nics
from blixard.scheduler.vms import Declared, Plan, Wish
from blixard.state.clones import why_not_copied
from blixard.state.cluster import ClusterState
from blixard.state.silence import why_unknown


def create(state: ClusterState, wish: Wish) -> Plan:
    """A new VM that is as its source, but for what the wish gives, and has its own identity.

    :raises BlixardError: why the source cannot be copied, or the copy not be as wished.
    """
    source = state.vm(wish.clone_of)
    if source is None:
        message = f"there is no VM {wish.clone_of} to clone"
        raise BlixardError(Code.NOT_FOUND, message, field="clone_of")
    if reason := why_not_copied(source) or why_unknown(state, source.node):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="clone_of")
    hardware.check_clone(source, wish.given)
    inherits = "user_data" not in wish.given
    filled = dataclasses.replace(
        wish,
        spec=_inherited(source, wish),
        given=frozenset(field.name for field in FIELDS),
        user_data=source.user_data_fingerprint if inherits else wish.user_data,
        tenant=wish.tenant or source.owner,
    )
    outline = new_vm.outlined(state, filled)
    made = new_vm.create(state, filled, outline, source.node)  # its disk is copied where it is
    assert isinstance(made.body, c.CreateVm)
    vm = made.body.vm
    text = vm.spec.network_config
    if "network_config" not in wish.given:
        text = nics.fitted(text, source.spec.nics, vm.spec.nics)
    vm = replace(
        vm,
        spec=replace(vm.spec, image=source.spec.image, network_config=text),
        image=source.image,
        disk_bytes=_disk_bytes(source, vm),
        clone_of=source.uuid,
        platform=source.platform or vm.platform,
        # The source's box, which opens for the source alone: who proposes this seals it anew.
        sealed_user_data=source.sealed_user_data if inherits else UNSET,
    )
    return Plan(
        body=replace(made.body, vm=vm),
        after=Declared(vm.spec, vm.power, filled.user_data),
        actions=("clone", *made.actions[1:]),
        warnings=made.warnings,
    )


def _inherited(source: VmRecord, wish: Wish) -> VmSpec:
    """The complete wish of a clone: what is not given is the source's."""
    _check_image(source, wish)
    spec = source.spec
    for name in wish.given:
        value = getattr(wish.spec, name)
        default = BY_NAME[name].default
        spec = replace(spec, **{name: default if default is not None and not value else value})
    if "nics" not in wish.given:
        # Its own addresses: two cards with one address would disturb each other.
        spec = replace(spec, nics=nics.anew(spec.nics))
    return replace(
        spec,
        name=wish.spec.name,
        # By content: the name that it once had may be another's by now.
        image=f"sha256:{source.image_sha256}",
        cdrom=spec.cdrom if "cdrom" in wish.given else _disc(source),
        hostname=spec.hostname if "hostname" in wish.given else "",
        disk_mib=spec.disk_mib or source.spec.disk_mib,
    )


def _disc(source: VmRecord) -> str:
    return "" if source.cdrom_sha256 is UNSET else f"sha256:{source.cdrom_sha256}"


def _check_image(source: VmRecord, wish: Wish) -> None:
    wanted = wish.spec.image
    have = {source.spec.image, source.image, source.image.partition(":")[0]}
    if "image" in wish.given and wanted not in {*have, f"sha256:{source.image_sha256}"}:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"a clone of {source.name} has its disk, which was made from {source.image}",
            field="spec.image",
        )


def _disk_bytes(source: VmRecord, clone: VmRecord) -> int:
    if clone.spec.disk_mib == source.spec.disk_mib:
        return source.disk_bytes
    if clone.disk_bytes < source.disk_bytes:
        raise invalid(
            "spec.disk_mib",
            f"{clone.spec.disk_mib} MiB is smaller than the disk of {source.name}, "
            f"{source.spec.disk_mib} MiB: a copy of it can only be longer",
        )
    return clone.disk_bytes
