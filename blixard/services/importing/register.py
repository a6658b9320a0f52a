"""Plans and registers a VM that arrives with its disks, by import or adoption.

The root disk becomes a regular image in the store, and the VM is built on that image like any other
VM. A single command creates all records atomically.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from blixard.foreign_vms import fitting
from blixard.images.blobs.stored import StoredImage
from blixard.model import command as c
from blixard.model import validate
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.image import ImageFormat
from blixard.model.record import ImageRecord, Outcome
from blixard.model.vm import DesiredState, NicSpec, Power, Vm, VmSpec
from blixard.model.volume import MIB
from blixard.scheduler.plan import plan
from blixard.scheduler.vm import nics
from blixard.scheduler.vm.update import Plan, Wish, given_fields
from blixard.services.authz.forbidden_nodes import barred_for_new
from blixard.services.base.context import Decision, Request
from blixard.services.base.node_context import Core
from blixard.services.images.records import recorded_manifest
from blixard.services.importing.extra_disks import Cargo
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState

_NO_CONTENT = "0" * 64


class Landing:
    """The registration of one imported VM.

    :param spec: the complete spec, except for the image.
    :param volumes: the names of the imported volumes, which must not exist yet.
    :param had: the NICs for which the VM's network-config was written.
    :raises BlixardError: if the spec is invalid, a name is taken, or a policy forbids the VM.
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
        """Raise any BlixardError that is detectable before gigabytes are transferred."""
        self._decide(self._ctx.core.state, _outline(disk_bytes), cargo)

    def foresee(self, cargo: Cargo, disk_bytes: int = 0) -> Vm:
        """Preview the VM, without details that need its disk. :raises BlixardError: if rejected."""
        state = self._ctx.rehearse(self._decide(self._ctx.core.state, _outline(disk_bytes), cargo))
        record = state.vm(self._wish.spec.name)
        assert record is not None, "the dry run would have raised"
        vm = views.vm(record, state)
        size = vm.spec.disk_mib if disk_bytes else self._wish.spec.disk_mib
        spec = replace(vm.spec, image="", disk_mib=size)
        return replace(vm, uuid="", image="", image_sha256="", spec=spec)

    async def commit(self, stored: StoredImage, cargo: Cargo) -> Outcome:
        """Create the VM on a newly stored image. :raises BlixardError: if that is rejected."""
        ctx = self._ctx

        async def propose() -> Outcome:
            outcome = await ctx.commit(
                lambda state: Decision(body=self._decide(state, stored, cargo))
            )
            assert outcome is not None, "an import always proposes a command"
            return outcome

        async with ctx.core.image_ports.copies.keep(stored.sha256):
            return await cargo.deliver(self._wish.spec, propose)

    def _check_free(self, state: ClusterState) -> None:
        name = self._wish.spec.name
        if (old := state.vm(name)) is not None:
            being = "is being deleted" if old.deleting else "already exists"
            message = f"VM {name} {being}: choose another name"
            raise BlixardError(Code.ALREADY_EXISTS, message, field="spec.name")
        for volume in self._volumes:
            if volume in state.volumes:
                message = f"volume {volume} already exists: delete it, or choose another name"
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
    """Return the VM that a command created, or a placeholder called `name` if it is deleted."""
    record = core.state.vms.get(outcome.key)
    return views.gone_vm(outcome.key, name) if record is None else views.vm(record, core.state)


def _outline(disk_bytes: int) -> StoredImage:
    """Return a placeholder for a disk that has not arrived. `disk_bytes` is 0 if unknown."""
    return StoredImage(
        sha256=_NO_CONTENT,
        format=ImageFormat.QCOW2,
        size_bytes=0,
        allocated_bytes=0,
        virtual_size_bytes=disk_bytes or MIB,
    )


def _planned(state: ClusterState, wish: Wish, *, here: bool) -> Plan:
    """Place the VM on this node, which has its disk, or elsewhere if this node cannot run it.

    :param here: the VM has files that other nodes cannot fetch, so it must stay on this node.
    """
    try:
        return plan(state, wish)
    except BlixardError as error:
        if here or error.code not in {Code.FAILED_PRECONDITION, Code.RESOURCE_EXHAUSTED}:
            raise
        return plan(state, replace(wish, on_node=""))


def _image(core: Core, state: ClusterState, name: str, stored: StoredImage) -> ImageRecord:
    """Return the image record for the disk: an existing record, or a new one named after the VM."""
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
        raise invalid(
            "spec.name",
            f"image {image.key} already exists with different content: choose another name",
        )
    if image.key in core.machine.state.images:  # belongs to a tenant outside the caller's scope
        raise BlixardError(
            Code.ALREADY_EXISTS,
            f"image {image.key} already exists and belongs to another tenant: choose another name",
            field="spec.name",
        )
    return image
