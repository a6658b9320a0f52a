"""Builds the command that restores a VM from a backup."""

from __future__ import annotations

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.aiokit.pacing import compute
from blixard.backups.manifest import Manifest, Volume, blank_volume
from blixard.foreign_vms import conversion
from blixard.images.blobs.stored import StoredImage
from blixard.model import requests as r
from blixard.model.backup_coverage import RecentBackup
from blixard.model.errors import BlixardError, Code, Reason, invalid
from blixard.model.image import restored_image_name
from blixard.model.machine_layout import MachineLayout
from blixard.model.placement import PlacementSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import EMPTY_BASE, ImageRecord, Restoring, VmRecord
from blixard.model.syntax import validate
from blixard.model.tenant import stored as stored_tenant
from blixard.model.vm import DesiredState, DiskSpec, Power, VmSpec, VmState
from blixard.model.volume import MIB
from blixard.scheduler.backup import excluded_volumes, networks, restores, surviving_volumes
from blixard.scheduler.backup.coverage import vm_change_warnings
from blixard.scheduler.backup.devices import omit_unavailable_devices
from blixard.scheduler.backup.pools import choose_pools, require_no_empty_pool
from blixard.scheduler.backup.restore_advice import lost_host_advice
from blixard.scheduler.backup.restore_kind import (
    check_identity,
    is_copy,
    restored_labels,
    vm_to_replace,
)
from blixard.scheduler.placement.platform import without_unavailable_models
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm import nics
from blixard.scheduler.vm.machine_layout import restored_layout, usable_layout
from blixard.scheduler.vm.update import DesiredVm, given_fields
from blixard.services.authz.exemptions import without_exemptions
from blixard.services.backup.restore_logins import LoginKeeper, RestoredLogins
from blixard.services.base.context import CallContext
from blixard.services.base.generated_values import generate_uuid
from blixard.services.replication.fencing import Fence
from blixard.services.validation import images as image_checks
from blixard.state.access.vm_limits import lowering_warnings
from blixard.state.backup import restores as rules
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import upgrade_is_finished
from blixard.state.liveness import unreachable_reason
from blixard.state.pools.disks import new_location
from blixard.state.vm import addresses


class RestorePlan:
    """The plan for restoring one VM. `warnings` holds the warnings of the latest `decide` call.

    `spec` and `body` have only the volumes that the restore writes, including the blank ones.

    :param spec: the spec from the backup, with its user-data decrypted.
    :param fence: set if the VM to replace is on another node whose host is off.
    :param node: the node that gets the VM, if that is not this node.
    :raises BlixardError: if the spec is invalid, or the tenant or identity is not allowed.
    """

    def __init__(
        self,
        ctx: CallContext,
        request: r.RestoreVmRequest,
        manifest: Manifest,
        spec: VmSpec,
        fence: Fence | None,
        node: str = "",
    ) -> None:
        self._ctx, self._request = ctx, request
        self._fence, self._node = fence, node or ctx.node_ctx.node
        self.backup, self._name = manifest.backup, request.new_name or request.name
        self._original_vm = vm_to_replace(ctx.node_ctx.state, request)
        check_identity(ctx.node_ctx.state, request, self.backup)
        self._tenant = self._resolve_tenant()
        self.is_new = is_copy(ctx.node_ctx.state, request, self.backup)
        self._saved_disks = spec.disks
        self._saved_uuids = {volume.name: volume.uuid for volume in manifest.body.volumes}
        self._spared = self._spared_volumes(ctx.node_ctx.state, self._original_vm)
        written = _written_volumes(spec, manifest, {disk.volume for disk in self._spared})
        self.body = replace(manifest.body, volumes=tuple(volume for _, volume in written))
        disks = (
            replace(disk, size_mib=-(-volume.content.size_bytes // MIB), pool=UNSET)
            for disk, volume in written
        )
        self.spec = replace(
            spec, disks=tuple(disks), disk_mib=-(-manifest.body.root.size_bytes // MIB)
        )
        validate.stored_vm_spec(self.spec, given_fields(self.spec, ()))
        random = ctx.node_ctx.random
        self.uuid = (
            generate_uuid(random) if self.is_new else (self._original_vm or self.backup).uuid
        )
        self.staging_id = generate_uuid(random)
        self.volume_uuids = [generate_uuid(random) for _ in written]
        self.warnings: tuple[str, ...] = ()
        self._login_keeper: LoginKeeper | None = None
        self.disk_pools: tuple[str, ...] = ()
        """Where the root disk and each volume are written. The first `decide` call fixes this."""

    async def keep_logins(self) -> None:
        """Let a VM that gets one of its own backups keep its current SSH keys and password."""
        node_ctx, old = self._ctx.node_ctx, self._original_vm
        if old is None or old.uuid != self.backup.uuid or not upgrade_is_finished(node_ctx.state):
            return
        saved = None if self._request.without_user_data else self.spec.user_data
        self._login_keeper = LoginKeeper(node_ctx.secrets, saved, self.backup.created_at_ms)
        await compute(self._login_keeper.plan, old)

    def decide(self, state: ClusterState, stored: StoredImage | None = None) -> c.ImportVm:
        """Return the restore command for the given state.

        :param stored: the backup's base image on this node, or None if it is not imported yet.
        :raises BlixardError: if the VM cannot be restored.
        """
        node_ctx, old = self._ctx.node_ctx, self._vm_to_replace(state)
        fenced_vm = old if self._fence else None
        # If the host of the VM to replace is off, the restore moves that VM to this node. The VM
        # keeps only the IP addresses that are valid here.
        local_vm = (
            old
            if fenced_vm is None
            else addresses.drop_unusable_addresses(state, replace(fenced_vm, node=self._node))
        )
        spared = self._spared_volumes(state, old)
        if local_vm is not None:
            others = tuple(disk for disk in local_vm.spec.disks if disk not in spared)
            local_vm = replace(local_vm, spec=replace(local_vm.spec, disks=others))
        if not self._request.keep_volumes and _names(spared) != _names(self._spared):
            message = f"the volumes of VM {self._name} changed during the restore: try again"
            raise BlixardError(Code.FAILED_PRECONDITION, message, field="replace")
        survivors = spared if old is None else ()
        surviving_volumes.require_attachable(state, survivors, self._node)
        adapted = restores.adapt_spec(
            state,
            self.spec,
            self._name,
            replaced_vm=local_vm,
            keep_identity=self.uuid == self.backup.uuid,
            discs=self.body.discs,
            used_volume_names=frozenset(node_ctx.state_machine.state.volumes),
            lost_node="" if fenced_vm is None else fenced_vm.node,
        )
        pools = choose_pools(
            state,
            replace(adapted.spec, labels=restored_labels(state, self._request, self.backup)),
            tenant=self._tenant,
            nodes=[self._node],
            replaced_vm=old,
            requested=self._request.pool,
            kept_pools=[state.volumes[disk.volume].pool or "" for disk in survivors],
        )
        self._fix_disk_pools((pools.spec.pool, *pools.volume_pools))
        names = {disk.volume for disk in adapted.spec.disks}
        old_volumes = () if old is None else [disk.volume for disk in old.spec.disks]
        replaced_volumes = tuple(state.volumes[name].uuid for name in old_volumes if name in names)
        image = self._image_record(state, stored)
        planning_state = state if old is None else rules.without_vm(state, old, replaced_volumes)
        planning_state = replace(
            planning_state, images=planning_state.images.insert(image.key, image)
        )
        spec, network_warnings = self._adapt_networks(planning_state, pools.spec, local_vm)
        if old is None and not self._ctx.authorizer.may_exempt(node_ctx, self._ctx.call):
            spec, isolation_warnings = without_exemptions(state, spec, self._tenant)
            network_warnings += isolation_warnings
        spec, model_warnings = without_unavailable_models(state, spec)
        spec, device_warnings = omit_unavailable_devices(
            planning_state, spec, tenant=self._tenant, nodes=[self._node]
        )
        layout, layout_warnings = usable_layout(state, self._saved_layout(state))
        logins = RestoredLogins(spec.user_data)
        if old is not None and self._login_keeper is not None:
            logins = self._login_keeper.plan(old)
        spec = replace(spec, user_data=logins.user_data)
        placement = spec.placement
        if old is not None and fenced_vm is None:
            # The VM stays on its node, even if it violates its placement rules there.
            spec = replace(spec, placement=PlacementSpec())
        desired = replace(self._desired_vm(spec, image), layout=layout or None)
        create_command = plan_vm(planning_state, desired).body
        assert isinstance(create_command, c.CreateVm)
        limit_warnings = lowering_warnings(self._tenant, spec, create_command.vm.spec)
        spec = create_command.vm.spec
        if layout:
            same_vm = old if self.uuid == self.backup.uuid else None
            layout = restored_layout(layout, self.spec, spec, same_vm)
        all_disks = excluded_volumes.with_spared(spec.disks, spared, self._saved_disks)
        validate.disks(all_disks, "backup")
        complete, option_warnings = excluded_volumes.with_usable_options(
            state, replace(spec, disks=all_disks)
        )
        vm = replace(
            create_command.vm,
            uuid=self.uuid,
            disk_bytes=self.body.root.size_bytes,
            layout=layout,
            logins=logins.record,
            recent_backups=self._recent_backups(state) if old is None else UNSET,
            # The guest has had its first boot, so a clone must not inherit the user-data.
            power_generation=create_command.vm.power_generation or int(bool(spec.user_data)),
            spec=replace(
                spec,
                disks=complete.disks,
                placement=placement,
                network_config=nics.replace_macs(spec.network_config, self.spec.nics, spec.nics),
            ),
            tenant=stored_tenant(self._tenant),
            # With its former instance ID, the guest has no further first boot.
            first_boot_generation=0
            if self.uuid == self.backup.uuid and upgrade_is_finished(state)
            else UNSET,
            restoring=Restoring(
                id=self.staging_id,
                store=self.backup.store,
                backup=self.backup.id,
                revision=0 if old is None else old.revision,
                volumes=replaced_volumes,
                host_is_off=UNSET if fenced_vm is None else True,
                in_pools=any(self.disk_pools) or UNSET,
                discards_disks=self._request.discard_disks or UNSET,
            ),
        )
        volumes = zip(create_command.volumes, self.volume_uuids, pools.volume_pools, strict=True)
        self.warnings = adapted.warnings + pools.warnings + network_warnings + model_warnings
        self.warnings += device_warnings + layout_warnings + option_warnings
        self.warnings += limit_warnings + logins.warnings
        if not self._request.keep_volumes:
            pairs = zip(spec.disks, self.spec.disks, strict=True)
            blank = [new.volume for new, saved in pairs if not saved.is_backed_up]
            attached = () if old is None else spared
            self.warnings += tuple(excluded_volumes.warnings(self._saved_disks, attached, blank))
        if old is None and not self.is_new:
            self.warnings += (
                *surviving_volumes.warnings(self._name, survivors),
                *surviving_volumes.namesake_warnings(
                    state, self._name, self.spec.disks, spec.disks, self._tenant
                ),
            )
        self.warnings += restores.blank_firmware_warnings(
            spec, self.body.tpm.size_bytes, self.body.variables.size_bytes
        )
        if old is not None:
            self.warnings += restores.address_warnings(self.spec.nics, spec.nics)
            self.warnings += vm_change_warnings(state, old, replace(old, spec=spec))
            self.warnings += restores.user_data_warnings(old, self.backup.uuid)
        if old is not None and fenced_vm is None:
            self.warnings += restores.survivor_warnings(old, names)
        if fenced_vm is not None:
            self.warnings += tuple(restores.takeover_warnings(state, fenced_vm))
        return c.ImportVm(
            image=image,
            vm=vm,
            volumes=tuple(
                replace(
                    volume,
                    uuid=uuid,
                    pool=pool or UNSET,
                    file_location=new_location(state, pool),
                    deletion_protection=state.volumes.get(volume.name, volume).deletion_protection,
                )
                for volume, uuid, pool in volumes
            ),
            platform=create_command.platform,
        )

    def _spared_volumes(self, state: ClusterState, old: VmRecord | None) -> tuple[DiskSpec, ...]:
        if self.is_new:
            return ()
        if old is None:
            return surviving_volumes.find(
                state,
                self._saved_disks,
                self._saved_uuids,
                tenant=self._tenant,
                backup_at_ms=self.backup.created_at_ms,
            )
        if self._request.keep_volumes:
            return old.spec.disks
        return excluded_volumes.spared_volumes(
            state, old, self._saved_disks, host_is_off=self._fence is not None
        )

    def _recent_backups(self, state: ClusterState) -> tuple[RecentBackup, ...] | UnsetType:
        """Return the backup as the last one of a deleted VM that returns as itself.

        An off-site copy does not count, because the state does not learn of its deletion.
        """
        backup = self.backup
        origin = (backup.uuid, backup.tenant, backup.cluster_id)
        is_own = origin == (self.uuid, self._tenant, state.cluster_id)
        is_offsite = backup.store in self._ctx.node_ctx.backups.buckets
        if not is_own or is_offsite or not upgrade_is_finished(state):
            return UNSET
        return (RecentBackup(backup.id, backup.store, backup.created_at_ms),)

    def _saved_layout(self, state: ClusterState) -> MachineLayout | None:
        """Return the backup's machine layout. For an older backup, its VM's is the best guess."""
        source = state.vms.get(self.backup.uuid)
        return self.body.layout() or (source.layout or None if source else None)

    def _fix_disk_pools(self, chosen: tuple[str, ...]) -> None:
        if not self.disk_pools:
            self.disk_pools = chosen
        elif any(self.disk_pools) and chosen != self.disk_pools:
            message = "the disks' pools changed or became unusable during the restore: try again"
            raise BlixardError(Code.FAILED_PRECONDITION, message, field="pool")

    def _resolve_tenant(self) -> str:
        requested, old = self._request.tenant, self._original_vm
        if old is None:
            validate.tenant(requested or self.backup.tenant)
            return requested or self.backup.tenant
        if (
            requested or (old.owner if old.uuid == self.backup.uuid else self.backup.tenant)
        ) != old.owner:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"VM {old.name} belongs to tenant {old.owner}, but backup {self.backup.id} "
                f"belongs to {self.backup.tenant}: use --tenant {old.owner} without a backup ID "
                f"to select among the backups of {old.owner}. With an ID, that option gives the "
                f"backup's data to {old.owner}",
                field="tenant",
            )
        if self._request.keep_identity and old.uuid != self.backup.uuid:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"backup {self.backup.id} was taken of a different VM, and VM {old.name} keeps "
                "its own UUID when replaced: delete the VM first to restore the backup with its "
                "original identity",
                field="keep_identity",
            )
        return old.owner

    def _vm_to_replace(self, state: ClusterState) -> VmRecord | None:
        """Return the VM that the restore replaces, or None if the restore creates a new VM.

        :raises BlixardError: if the restore conflicts with an existing VM.
        """
        current, original = state.vm(self._name), self._original_vm
        if original is None:
            if current is not None:
                status = "is being deleted" if current.deleting else "exists"
                message = (
                    f"VM {self._name} {status}: restore the backup under a new name, or replace "
                    "the VM"
                )
                message += _dead_host_hint(state, current)
                raise BlixardError(
                    Code.ALREADY_EXISTS, message, field="new_name", reason=Reason.NAME_IN_USE
                )
            if (same_uuid_vm := state.vms.get(self.uuid)) is not None:
                owner = f"VM {same_uuid_vm.name}" if state.vm(same_uuid_vm.name) else "another VM"
                message = (
                    f"{owner} already has the backup's identity, which must be unique: replace "
                    "that VM, or restore a copy"
                )
                message += (
                    _dead_host_hint(state, same_uuid_vm) if state.vm(same_uuid_vm.name) else ""
                )
                raise BlixardError(Code.ALREADY_EXISTS, message, field="keep_identity")
            return None
        if current is None or (current.uuid, current.owner) != (original.uuid, original.owner):
            message = (
                f"VM {self._name} was deleted, renamed or transferred to another tenant during "
                "the restore"
            )
            raise BlixardError(Code.FAILED_PRECONDITION, message, field="replace")
        if self._fence is not None:
            self._fence.check(state, current)
            restores.check_takeover(
                state,
                current,
                self._node,
                backup_at_ms=self.backup.created_at_ms,
                by_id=bool(self._request.backup),
            )
            return current
        if not self._request.pool:
            require_no_empty_pool(state, current)
        # The command's rule refuses a running VM. Other obstacles are reported first, so that
        # the caller does not stop a guest for a restore that is then refused.
        needs_stop = (
            current.state in {VmState.RUNNING, VmState.PAUSED}
            and rules.replace_error_reason(current) == Reason.VM_NOT_STOPPED
        )
        if not needs_stop and (reason := rules.replace_blocker(state, current)):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                reason,
                field="replace",
                reason=rules.replace_error_reason(current),
            )
        if current.node != self._node:
            message = f"VM {current.name} has migrated to {current.node}: try again"
            raise BlixardError(Code.UNAVAILABLE, message, retry_after=0.1)
        if not self._request.backup:
            restores.check_no_newer_replica(current, self.backup.created_at_ms)
        return current

    def _adapt_networks(
        self, state: ClusterState, spec: VmSpec, old: VmRecord | None
    ) -> tuple[VmSpec, tuple[str, ...]]:
        """Adapt the spec's security groups and interfaces. Return the new spec and any warnings."""
        starts, node = self._request.power is Power.RUNNING, self._node
        spec, warnings = networks.omit_missing_groups(state, spec, self._tenant, starts=starts)
        nic_warnings: tuple[str, ...] = ()
        if self._request.networks:
            spec = replace(spec, nics=conversion.assign_networks(spec.nics, self._request.networks))
            spec, nic_warnings = networks.release_unavailable_addresses(state, spec, node)
        elif old is not None:
            spec, nic_warnings = networks.fall_back_to_current_nics(state, spec, old)
        else:
            networks.check_static_addresses(state, spec)
        networks.check_macs_are_free(state, spec)
        return spec, warnings + nic_warnings

    def _desired_vm(self, spec: VmSpec, image: ImageRecord) -> DesiredVm:
        spec = replace(spec, image=image.key)
        running = self._request.power is Power.RUNNING
        return DesiredVm(
            has_saved_spec=True,
            spec=spec,
            # Mark all fields as given, so that empty fields in the backup do not get defaults.
            given=frozenset(validate.SPEC) - {"name"},
            state=DesiredState.STARTED if running else DesiredState.STOPPED,
            on_node=self._node,
            user_data=self._ctx.node_ctx.secrets.fingerprint(spec.user_data),
            tenant=self._tenant,
        )

    def _image_record(self, state: ClusterState, stored: StoredImage | None) -> ImageRecord:
        """Return the record for the backup's base image.

        An existing record with the same content is reused. A new record gets the image's original
        name if that is free, and otherwise a name derived from the VM's name. A name of the image
        catalogue stays free, because all tenants need that name for the vendor's file.
        """
        original, node_ctx = self.body.image, self._ctx.node_ctx
        if original.sha256 == EMPTY_BASE.sha256:
            return EMPTY_BASE
        record = ImageRecord(
            name=original.name,
            version=original.version,
            sha256=original.sha256,
            format=(stored or original).format,
            size_bytes=(stored or original.content).size_bytes,
            virtual_size_bytes=(stored or original).virtual_size_bytes,
            metadata=original.metadata,
            holders=(self._node,),
            tenant=stored_tenant(self._tenant),
        )
        validate.image_name(record.name, "backup")
        validate.image_version(record.version, "backup")
        image_checks.check_metadata(record.metadata)
        existing = state.images.get(record.key)
        if existing is None or existing.sha256 != record.sha256:
            existing = state.image_by_content(record.sha256)
        if existing is not None:
            named = replace(record, name=existing.name, version=existing.version)
            return replace(named, metadata=existing.metadata, tenant=UNSET)
        images = node_ctx.state_machine.state.images
        if record.key in node_ctx.image_ports.catalog and record.key not in images:
            record = replace(record, name=restored_image_name(record.name))
        for candidate in (
            record,
            replace(record, name=self._name, version=f"vm-{record.sha256[:12]}"),
        ):
            if candidate.key not in images:
                return candidate
        raise invalid(
            "new_name",
            f"the backup's image cannot be stored as {record.key} or {candidate.key}, because both "
            "names are in use: choose another name",
        )


def _written_volumes(
    spec: VmSpec, manifest: Manifest, spared: set[str]
) -> list[tuple[DiskSpec, Volume]]:
    """Pair the disks with their data by position, because a drill renames the disks."""
    saved = iter(manifest.body.volumes)
    pairs = [(d, next(saved) if d.is_backed_up else blank_volume(d.size_mib)) for d in spec.disks]
    return [(disk, volume) for disk, volume in pairs if disk.volume not in spared]


def _names(disks: tuple[DiskSpec, ...]) -> set[str]:
    return {disk.volume for disk in disks}


def _dead_host_hint(state: ClusterState, vm: VmRecord) -> str:
    """Return a hint on how to restore a VM whose node is unreachable; '' if it is reachable."""
    if not (outage := unreachable_reason(state, vm.node)):
        return ""
    return f". To restore the VM on another node, because {outage}, {lost_host_advice(state, vm)}"
