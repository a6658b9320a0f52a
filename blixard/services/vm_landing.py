"""A VM that comes with its disks, by import or adoption: decided, foreseen and made.

Its root disk becomes an image of the store, under all the rules for images, and the VM is built on
it like any other. All records come with one command, so that none is there without the others.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from blixard.images.stored import StoredImage
from blixard.machines import fitting
from blixard.model import command as c
from blixard.model import validate
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.image import ImageFormat
from blixard.model.record import ImageRecord, Outcome
from blixard.model.vm import DesiredState, NicSpec, Power, Vm, VmSpec
from blixard.model.volume import MIB
from blixard.scheduler import nics
from blixard.scheduler.plan import plan
from blixard.scheduler.vms import Plan, Wish, given_fields
from blixard.services import views
from blixard.services.barring import barred_for_new
from blixard.services.core import Core, Decision, Request
from blixard.services.image_records import recorded_manifest
from blixard.services.vm_cargo import Cargo
from blixard.state.cluster import ClusterState

_NO_CONTENT = "0" * 64


class Landing:
    """One VM on its way in.

    :param spec: all of it but for its image.
    :param volumes: the names of those that come with it, which have to be new.
    :param had: the interfaces for which its network-config was written.
    :raises BlixardError: for a spec that is not valid, a name that is taken, or by a policy.
    """

    def __init__(
        self,
        ctx: Request,
        spec: VmSpec,
        power: Power | None,
        *,
        volumes: Sequence[str] = (),
        had: Sequence[NicSpec] = (),
    ) -> None:
        self._ctx, self._volumes, self._had = ctx, volumes, had
        given = given_fields(spec, ()) | {"nics"}
        validate.vm_spec(spec, given)
        self._wish = Wish(
            spec=spec,
            given=given | {"image"} | (fitting.SAID - {"vcpus", "memory_mib"}),
            state=DesiredState.STARTED if power is Power.RUNNING else DesiredState.STOPPED,
            on_node=ctx.core.node,
            user_data=ctx.core.secrets.fingerprint(spec.user_data),
            tenant=ctx.owner_of_new(),
            barred=barred_for_new(ctx, spec),
        )
        self._check_free(ctx.core.state)
        ctx.judge_new_vm(spec)

    def check(self, cargo: Cargo, disk_bytes: int = 0) -> None:
        """Refuse what can be told before gigabytes are taken in. :raises BlixardError:"""
        self._decide(self._ctx.core.state, _outline(disk_bytes), cargo)

    def foresee(self, cargo: Cargo, disk_bytes: int = 0) -> Vm:
        """The VM as it would be, without what only its disk tells. :raises BlixardError:"""
        state = self._ctx.rehearse(self._decide(self._ctx.core.state, _outline(disk_bytes), cargo))
        record = state.vm(self._wish.spec.name)
        assert record is not None, "or it was refused"
        vm = views.vm(record, state)
        size = vm.spec.disk_mib if disk_bytes else self._wish.spec.disk_mib
        spec = replace(vm.spec, image="", disk_mib=size)
        return replace(vm, uuid="", image="", image_sha256="", spec=spec)

    async def commit(self, stored: StoredImage, cargo: Cargo) -> Outcome:
        """Make the VM on an image that has just been stored. :raises BlixardError:"""
        ctx = self._ctx

        async def propose() -> Outcome:
            outcome = await ctx.commit(
                lambda state: Decision(body=self._decide(state, stored, cargo))
            )
            assert outcome is not None, "there is always something to do"
            return outcome

        async with ctx.core.copies.keep(stored.sha256):
            return await cargo.deliver(self._wish.spec, propose)

    def _check_free(self, state: ClusterState) -> None:
        name = self._wish.spec.name
        if (old := state.vm(name)) is not None:
            being = "is being deleted" if old.deleting else "exists already"
            message = f"VM {name} {being}: choose another name"
            raise BlixardError(Code.ALREADY_EXISTS, message, field="spec.name")
        for volume in self._volumes:
            if volume in state.volumes:
                message = f"volume {volume} exists already: delete it, or choose another name"
                raise BlixardError(Code.ALREADY_EXISTS, message, field="spec.name")

    def _decide(self, state: ClusterState, stored: StoredImage, cargo: Cargo) -> c.ImportVm:
        self._check_free(state)
        spec = replace(cargo.sized(self._wish.spec), image=f"sha256:{stored.sha256}")
        image = _image(self._ctx.core, state, spec.name, stored)
        known = replace(state, images=state.images.insert(image.key, image))
        wish = replace(self._wish, spec=spec)
        made = _planned(known, wish, here=bool(self._volumes) or not cargo.is_empty).body
        assert isinstance(made, c.CreateVm)
        spec = made.vm.spec
        spec = replace(spec, network_config=nics.fitted(spec.network_config, self._had, spec.nics))
        vm = replace(made.vm, spec=spec)
        body = c.ImportVm(image=image, vm=vm, volumes=made.volumes, platform=made.platform)
        return cargo.named_in(body)


def made_by(core: Core, outcome: Outcome, name: str) -> Vm:
    """The VM of a command, which may be gone again. `name` is the one that was asked for."""
    record = core.state.vms.get(outcome.key)
    return views.gone_vm(outcome.key, name) if record is None else views.vm(record, core.state)


def _outline(disk_bytes: int) -> StoredImage:
    """Stands for a disk that has not come yet; 0 where its size is not known."""
    return StoredImage(
        sha256=_NO_CONTENT,
        format=ImageFormat.QCOW2,
        size_bytes=0,
        allocated_bytes=0,
        virtual_size_bytes=disk_bytes or MIB,
    )


def _planned(state: ClusterState, wish: Wish, *, here: bool) -> Plan:
    """The VM here, where its disk is; elsewhere where this node cannot take it.

    :param here: it has files that no other node could fetch.
    """
    try:
        return plan(state, wish)
    except BlixardError as error:
        if here or error.code not in {Code.FAILED_PRECONDITION, Code.RESOURCE_EXHAUSTED}:
            raise
        return plan(state, replace(wish, on_node=""))


def _image(core: Core, state: ClusterState, name: str, stored: StoredImage) -> ImageRecord:
    """The record that names the disk's content: the one that does, or one of the VM's name."""
    old = state.image_by_content(stored.sha256)
    image = ImageRecord(
        name=name,
        version=f"vm-{stored.sha256[:12]}",
        sha256=stored.sha256,
        format=stored.format,
        size_bytes=stored.size_bytes,
        virtual_size_bytes=stored.virtual_size_bytes,
        holders=(core.node,),
        manifest=recorded_manifest(state, stored),
    )
    if old is not None:
        return replace(image, name=old.name, version=old.version, metadata=old.metadata)
    if image.key in state.images:
        raise invalid("spec.name", f"image {image.key} exists with another content: name another")
    if image.key in core.machine.state.images:  # the caller does not see it
        raise BlixardError(
            Code.ALREADY_EXISTS,
            f"there is an image {image.key} that is not yours: choose another name",
            field="spec.name",
        )
    return image
