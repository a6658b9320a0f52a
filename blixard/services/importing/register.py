"""Plans and registers a VM that arrives with its disks, by import or adoption.

The root disk becomes a regular image in the store, and the VM is built on that image like any other
VM. A single command creates all records atomically.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET
from msgspec.structs import replace

from blixard.foreign_vms import conversion, interface_names
from blixard.foreign_vms.machine import Machine
from blixard.images.blobs.stored import StoredImage
from blixard.model.errors import BlixardError, Code, Reason, invalid
from blixard.model.image import ImageFormat
from blixard.model.machine_layout import MachineLayout, with_new_macs
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import EMPTY_BASE, ImageRecord, Outcome, VmRecord
from blixard.model.syntax import validate
from blixard.model.vm import DesiredState, NicSpec, Power, Vm, VmSpec
from blixard.model.volume import MIB
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm import nics
from blixard.scheduler.vm.update import DesiredVm, VmPlan, given_fields
from blixard.services.authz.forbidden_nodes import forbidden_nodes_for_new_vm
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.node_context import NodeContext
from blixard.services.importing.extra_disks import ExtraDisks
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState

_PLACEHOLDER_SHA256 = "0" * 64


class VmRegistration:
    """The registration of one imported VM.

    :param spec: the complete spec, except for the image.
    :param volumes: the names of the imported volumes, which must not exist yet.
    :param original_nics: the NICs for which the VM's cloud-init network-config was written. Their
        MAC addresses in that config are replaced with those of the new NICs.
    :param layout: where the guest expects its devices. It refers to the MAC addresses of
        `original_nics` if there are any, and otherwise to those of `spec`.
    :param machine: the foreign VM whose interface names determine the layout instead.
    :raises BlixardError: if the spec is invalid, a name is taken, or a policy forbids the VM.
    """

    def __init__(
        self,
        ctx: CallContext,
        spec: VmSpec,
        power: Power | None,
        *,
        volumes: Sequence[str] = (),
        original_nics: Sequence[NicSpec] = (),
        layout: MachineLayout | None = None,
        machine: Machine | None = None,
    ) -> None:
        self._machine = machine
        self._ctx, self._volumes, self._original_nics = ctx, volumes, original_nics
        given = given_fields(spec, ()) | {"nics"}
        validate.vm_spec(spec, given)
        self._desired = DesiredVm(
            has_saved_spec=True,
            layout=layout,
            spec=spec,
            given=given | {"image"} | (conversion.EXPLICIT_FIELDS - {"vcpus", "memory_mib"}),
            state=DesiredState.STARTED if power is Power.RUNNING else DesiredState.STOPPED,
            on_node=ctx.node_ctx.node,
            user_data=ctx.node_ctx.secrets.fingerprint(spec.user_data),
            tenant=ctx.new_vm_owner(),
            excluded_nodes=forbidden_nodes_for_new_vm(ctx, spec),
        )
        self._check_names_free(ctx.node_ctx.state)
        ctx.authorize_new_vm(spec)

    def check(self, extra_disks: ExtraDisks, disk_bytes: int = 0) -> None:
        """Raise any BlixardError that can be detected before the disks are transferred."""
        self._decide(self._ctx.node_ctx.state, _placeholder_image(disk_bytes), extra_disks)

    def preview(self, extra_disks: ExtraDisks, disk_bytes: int = 0) -> Vm:
        """Return the VM as it would be created, without the details that depend on its disk.

        :raises BlixardError: if the cluster would reject the VM.
        """
        state = self._ctx.dry_run(
            self._decide(self._ctx.node_ctx.state, _placeholder_image(disk_bytes), extra_disks)
        )
        record = state.vm(self._desired.spec.name)
        assert record is not None, "the dry run would have raised"
        vm = views.vm(record, self._ctx.node_ctx.visible_part(state))
        size = vm.spec.disk_mib if disk_bytes else self._desired.spec.disk_mib
        spec = replace(vm.spec, image="", disk_mib=size)
        # No node has reported the planned volumes, which would look like changes in progress.
        status = replace(vm.status, pending_changes=())
        return replace(vm, uuid="", image="", image_sha256="", spec=spec, status=status)

    async def commit(self, stored: StoredImage, extra_disks: ExtraDisks) -> Outcome:
        """Create the VM on a newly stored image.

        :raises BlixardError: if the cluster rejects the VM.
        """
        ctx = self._ctx

        async def propose() -> Outcome:
            outcome = await ctx.commit(
                lambda state: Decision(body=self._decide(state, stored, extra_disks))
            )
            assert outcome is not None, "an import always proposes a command"
            return outcome

        async with ctx.node_ctx.image_ports.image_replicas.hold_imported(stored.sha256):
            return await extra_disks.publish_and_commit(self._desired.spec, propose)

    def decide_without_image(self, state: ClusterState) -> c.ImportVm:
        """Return the command for a VM on this node whose root disk will hold all of its data."""
        self._check_names_free(state)
        creation = plan_vm(state, self._desired).body
        assert isinstance(creation, c.CreateVm)
        return c.ImportVm(
            image=EMPTY_BASE,
            vm=self._with_interface_names(state, creation.vm),
            volumes=creation.volumes,
            platform=creation.platform,
        )

    def _with_interface_names(self, state: ClusterState, vm: VmRecord) -> VmRecord:
        layout = self._machine and interface_names.layout_for(self._machine, vm.spec)
        return replace(vm, layout=layout) if layout else vm

    def _check_names_free(self, state: ClusterState) -> None:
        name = self._desired.spec.name
        if (old := state.vm(name)) is not None:
            status = "is being deleted" if old.deleting else "already exists"
            message = f"VM {name} {status}: choose another name"
            raise BlixardError(
                Code.ALREADY_EXISTS, message, field="spec.name", reason=Reason.NAME_IN_USE
            )
        for volume in self._volumes:
            if volume in state.volumes:
                message = f"volume {volume} already exists: delete it, or choose another name"
                raise BlixardError(
                    Code.ALREADY_EXISTS, message, field="spec.name", reason=Reason.NAME_IN_USE
                )

    def _decide(
        self, state: ClusterState, stored: StoredImage, extra_disks: ExtraDisks
    ) -> c.ImportVm:
        self._check_names_free(state)
        spec = replace(
            extra_disks.with_actual_sizes(self._desired.spec), image=f"sha256:{stored.sha256}"
        )
        image = _image_record(self._ctx.node_ctx, state, spec.name, stored)
        with_image = replace(state, images=state.images.insert(image.key, image))
        desired = replace(self._desired, spec=spec)
        create_command = _plan_placement(
            with_image, desired, must_be_local=bool(self._volumes) or not extra_disks.is_empty
        ).body
        assert isinstance(create_command, c.CreateVm)
        spec = create_command.vm.spec
        spec = replace(
            spec,
            network_config=nics.replace_macs(spec.network_config, self._original_nics, spec.nics),
        )
        vm = replace(create_command.vm, spec=spec)
        if vm.layout:
            vm = replace(vm, layout=with_new_macs(vm.layout, self._original_nics, spec.nics))
        body = c.ImportVm(
            image=image,
            vm=self._with_interface_names(state, vm),
            volumes=create_command.volumes,
            platform=create_command.platform,
        )
        return extra_disks.with_uuids(body)


def created_vm(node_ctx: NodeContext, outcome: Outcome, name: str) -> Vm:
    """Return the VM that a command created.

    If the VM has been deleted since, return a placeholder called `name`.
    """
    record = node_ctx.state.vms.get(outcome.key)
    return (
        views.deleted_vm(outcome.key, name) if record is None else views.vm(record, node_ctx.state)
    )


def _placeholder_image(disk_bytes: int) -> StoredImage:
    """Return a placeholder for a disk that has not arrived. `disk_bytes` is 0 if unknown."""
    return StoredImage(
        sha256=_PLACEHOLDER_SHA256,
        format=ImageFormat.QCOW2,
        size_bytes=0,
        allocated_bytes=0,
        virtual_size_bytes=disk_bytes or MIB,
    )


def _plan_placement(state: ClusterState, desired: DesiredVm, *, must_be_local: bool) -> VmPlan:
    """Place the VM on this node, which has the root disk. If that fails, try the other nodes.

    :param must_be_local: the VM has files that other nodes cannot fetch, so it must stay on this
        node.
    """
    try:
        return plan_vm(state, desired)
    except BlixardError as error:
        if must_be_local or error.code not in {Code.FAILED_PRECONDITION, Code.RESOURCE_EXHAUSTED}:
            raise
        return plan_vm(state, replace(desired, on_node=""))


def _image_record(
    node_ctx: NodeContext, state: ClusterState, name: str, stored: StoredImage
) -> ImageRecord:
    """Return the image record for the disk: an existing record, or a new one named after the VM."""
    old = state.image_by_content(stored.sha256)
    image = ImageRecord(
        name=name,
        version=f"vm-{stored.sha256[:12]}",
        sha256=stored.sha256,
        format=stored.format,
        size_bytes=stored.size_bytes,
        virtual_size_bytes=stored.virtual_size_bytes,
        holders=(node_ctx.node,),
        manifest=stored.manifest_digest or UNSET,
    )
    if old is not None:
        return replace(image, name=old.name, version=old.version, metadata=old.metadata)
    if image.key in state.images:
        raise invalid(
            "spec.name",
            f"image {image.key} already exists with different content: choose another name",
        )
    # `state` shows only the caller's tenants. If the image exists in the unfiltered state, it
    # belongs to another tenant.
    if image.key in node_ctx.state_machine.state.images:
        raise BlixardError(
            Code.ALREADY_EXISTS,
            f"image {image.key} already exists and belongs to another tenant: choose another name",
            field="spec.name",
        )
    return image
