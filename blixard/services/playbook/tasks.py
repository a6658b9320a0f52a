"""Builds the tasks of a playbook, in an order in which an empty cluster accepts them. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from blixard.model.errors import BlixardError
from blixard.model.notification import TargetType, WebhookFormat
from blixard.model.placement import ANY_NODE
from blixard.model.pool import DEFAULT_POOL, PoolRecord
from blixard.model.replicated.notifications import TargetRecord
from blixard.model.replicated.records import ImageRecord, VmRecord
from blixard.model.vm import Power, VmState
from blixard.model.volume import VolumeRecord
from blixard.scheduler.placement.host_reserve import RESERVE_MIN_MIB, default_reserve_mib
from blixard.scheduler.vm.create import check_boot_source
from blixard.scheduler.vm.update import effective_power
from blixard.services.network.service import default_mtu
from blixard.services.playbook import options as convert
from blixard.services.playbook.document import Play
from blixard.services.playbook.options import Options, identity, spec_options
from blixard.services.playbook.placement import plan_placement
from blixard.services.playbook.selection import Section, Selection, groups_in_dependency_order
from blixard.services.playbook.variables import Variables
from blixard.state.access.quotas import DEFAULT_QUOTA_TENANT
from blixard.state.cluster import ClusterState
from blixard.state.placement.capacity import capacity_blocker


def build_play(
    state: ClusterState, selection: Selection, unencrypted_buckets: Collection[str]
) -> Play:
    """Return the play that declares the selected resources."""
    return _PlayBuilder(state, selection).build(unencrypted_buckets)


class _PlayBuilder:
    """Collects the tasks, variables and warnings of one play."""

    def __init__(self, state: ClusterState, selection: Selection) -> None:
        self._state = state
        self._selection = selection
        self._play = Play(f"Configure {selection.title}", warnings=list(selection.warnings))
        self._variables = Variables()
        self._placement = plan_placement(state, selection.vms)
        self._pool_quotas: list[Options] = []

    def build(self, unencrypted_buckets: Collection[str]) -> Play:
        if Section.SETTINGS in self._selection.names:
            self._add_settings()
        self._add_infrastructure()
        keys = set(self._names(Section.IMAGES))
        # The order of creation decides which version of an image is the newest.
        images = {image.key: image for image in self._state.images_sorted() if image.key in keys}
        for image in images.values():
            self._add_image(image)
        self._add_vms_and_volumes(images)
        for name in self._names(Section.SCHEDULES):
            schedule = self._state.schedules[name]
            tenant = {"tenant": schedule.tenant} if schedule.tenant else {}
            options = {"name": name, **tenant, **spec_options(schedule.spec)}
            self._add(f"Backup schedule {name}", "backup_schedule", options)
        for name in self._names(Section.NOTIFICATION_TARGETS):
            self._add_notification_target(self._state.notifications.targets[name])
        for name in self._names(Section.OFFSITE_COPIES):
            options = spec_options(self._state.offsite_copies[name].spec)
            if name in unencrypted_buckets:
                options["allow_unencrypted"] = True
            self._add(f"Off-site copy {name}", "offsite_copy", options)
        self._add_restrictions()
        self._play.tasks[:0] = self._variables.first_tasks()
        self._play.variables = self._variables.descriptions
        return self._play

    def _names(self, section: Section) -> list[str]:
        return self._selection.names.get(section, [])

    def _add(self, title: str, module: str, options: Options) -> None:
        self._play.tasks.append({"name": title, f"blixard.core.blixard_{module}": options})

    def _add_settings(self) -> None:
        placement = spec_options(rules := self._state.placement_rules)
        if default_reserve_mib(self._state.nodes.values()) != RESERVE_MIN_MIB:
            # A new cluster on these hosts could reserve more, and then refuse some of the VMs.
            placement["host_memory"] = convert.size(rules.host_memory_mib)
        groups = {
            "placement": placement,
            "images": spec_options(self._state.image_rules),
        }
        if options := {name: rules for name, rules in groups.items() if rules}:
            self._add("Cluster settings", "cluster", options)
        if seconds := self._state.vm_retention_seconds:
            retention = {"keep": convert.duration(seconds)}
            self._add("Retention of deleted VMs", "vm_retention", retention)

    def _add_infrastructure(self) -> None:
        state = self._state
        for name in self._names(Section.POOLS):
            options = spec_options(state.pools[name].spec)
            quotas = options.pop("quotas", None)  # see _add_restrictions
            if state.pools[name].spec.is_rbd:
                description = f"the Ceph key of pool {name}"
                options["ceph_key"] = self._variables.optional(f"pool_{name}_ceph_key", description)
            self._add(f"Pool {name}", "pool", options)
            self._warn_about_pool(state.pools[name])
            if quotas:
                # In check mode the pool may not exist, so the later task repeats the definition.
                self._pool_quotas.append(options | {"quotas": quotas})
        for name in self._names(Section.NETWORKS):
            options = spec_options(state.networks[name].spec)
            if options.get("mtu") == default_mtu(state):
                del options["mtu"]
            self._add(f"Network {name}", "network", options)
        for name in groups_in_dependency_order(state, self._names(Section.SECURITY_GROUPS)):
            group = state.security_groups[name]
            options = identity(name, group.tenant) | spec_options(group.spec)
            self._add(f"Security group {name}", "security_group", options)
        for name in self._names(Section.DEVICE_CLASSES):
            spec = state.device_classes[name].spec
            # Keep an empty list, because a new class without the option admits the default tenant.
            options = spec_options(spec) | {"tenants": list(spec.tenants)}
            self._add(f"Device class {name}", "device_class", options)

    def _warn_about_pool(self, pool: PoolRecord) -> None:
        if nodes := sorted(node for node, report in pool.reports.items() if report.problem):
            self._play.warnings.append(
                f"pool {pool.spec.name} is not available on {', '.join(nodes)}, so the playbook "
                f"may fail to create its disks: run 'blixard pool show {pool.spec.name}'"
            )

    def _add_image(self, image: ImageRecord) -> None:
        options = convert.image_options(image)
        for option, noun in (("path", "file"), ("url", "URL")):
            description = f"the {noun} of image {image.key}"
            options[option] = self._variables.optional(f"image_{image.key}_{option}", description)
        self._add(f"Image {image.key}", "image", options)

    def _add_vms_and_volumes(self, images: Mapping[str, ImageRecord]) -> None:
        # A volume task creates a local volume on the node that answers, which would force the
        # volume's VM onto that node. So the VM's task creates such a volume.
        attached = {disk.volume for vm in self._selection.vms for disk in vm.spec.disks}
        created_with_vm = {}
        for name in self._names(Section.VOLUMES):
            volume = self._state.volumes[name]
            pool = self._state.pools.get(volume.pool or "")
            if name not in attached or (pool and (pool.spec.shared or len(pool.spec.nodes) == 1)):
                self._add(f"Volume {name}", "volume", convert.volume_options(volume))
            else:
                created_with_vm[name] = volume
        # VMs with a given node come first, so that the scheduler places the other VMs around them.
        pinned = self._placement.pinned
        for vm in sorted(self._selection.vms, key=lambda vm: not (vm.home or vm.name in pinned)):
            self._add_vm(_with_volume_pools(vm, created_with_vm), images.get(vm.image))
            for disk in vm.spec.disks:
                if disk.volume in created_with_vm:
                    self._add_volume_settings(created_with_vm[disk.volume])
        for vm in self._selection.vms:
            self._add_final_placement(vm)
        self._warn_about_placement()

    def _add_final_placement(self, vm: VmRecord) -> None:
        """Add a task for the placement with which the VM could not be created, if any."""
        options: Options = {}
        if vm.name in self._placement.pinned:
            options["node"] = ANY_NODE
        if vm.name in self._placement.violating:
            options["placement"] = spec_options(vm.spec.placement)
        if options:
            options = identity(vm.name, vm.owner) | options | {"wait": False}
            self._add(f"Placement of VM {vm.name}", "vm", options)

    def _warn_about_placement(self) -> None:
        state, warnings = self._state, self._play.warnings
        if violating := ", ".join(sorted(self._placement.violating)):
            warnings.append(
                "the placement rules of these VMs are violated, so the playbook sets the rules "
                f"after it has created the VMs: {violating}"
            )
        if not state.placement_rules.enforced:
            return
        full = {vm.node for vm in self._selection.vms if capacity_blocker(state, vm.node, vm)}
        if full:
            warnings.append(
                "these nodes exceed the capacity limits, so a cluster of the same size may refuse "
                f"some VMs: {', '.join(sorted(full))}"
            )

    def _add_volume_settings(self, volume: VolumeRecord) -> None:
        """Add a task for the settings that the VM's task cannot give its volume, if any."""
        options = convert.volume_options(volume)
        del options["size"]
        options.pop("pool", None)
        if options != identity(volume.name, volume.owner):
            self._add(f"Volume {volume.name}", "volume", options)

    def _add_vm(self, vm: VmRecord, image: ImageRecord | None) -> None:
        options = identity(vm.name, vm.owner) | self._power_options(vm)
        if vm.home:
            options["node"] = vm.home
            if vm.home != vm.node:
                self._play.warnings.append(
                    f"VM {vm.name} is on {vm.node}, and its task migrates it to its home node "
                    f"{vm.home}, or fails if that node cannot take the VM"
                )
        elif vm.name in self._placement.pinned:
            options["node"] = self._variables.if_vm_is_new(vm.name, repr(vm.node))
        options |= convert.vm_options(vm, image) | convert.foreign_images(vm, self._state.images)
        if vm.name in self._placement.violating:
            del options["placement"]
        if vm.user_data_fingerprint:
            options["user_data"] = self._variables.for_new_vm(
                vm.name, "user_data", f"the user-data of VM {vm.name}"
            )
        try:
            check_boot_source(vm.spec)
        except BlixardError:  # The VM was installed from a disc that has since been ejected.
            options["cdrom"] = self._variables.for_new_vm(
                vm.name, "cdrom", f"the image from which to install VM {vm.name}"
            )
        self._add(f"VM {vm.name}", "vm", options)

    def _power_options(self, vm: VmRecord) -> Options:
        """Return the options that leave the VM's power state as it is."""
        power = effective_power(vm)
        is_faulty = vm.state in {VmState.FAILED, VmState.UNKNOWN}
        if is_faulty or power is Power.PAUSED:  # A VM cannot be created paused.
            condition = f"in state {vm.state}" if is_faulty else "paused"
            self._play.warnings.append(
                f"VM {vm.name} is {condition}, so its task sets no power state"
            )
            return {"wait": False} if is_faulty else {}
        if power is Power.RUNNING:
            return {"state": "started"}
        # For a guest that has shut itself down, `stopped` would change the desired state.
        return {"state": "stopped"} if vm.power is Power.STOPPED else {}

    def _add_notification_target(self, target: TargetRecord) -> None:
        spec, options = target.spec, spec_options(target.spec)
        if spec.type is TargetType.WEBHOOK:
            options |= self._variables.for_webhook(spec.name, target.header_names)
        is_used = {
            "password": bool(spec.username),
            "routing_key": spec.format is WebhookFormat.PAGERDUTY,
        }
        for secret in filter(is_used.get, is_used):
            options[secret] = self._variables.optional(
                f"notification_{spec.name}_{secret}",
                f"the {secret} of notification target {spec.name}",
            )
        self._add(f"Notification target {spec.name}", "notification_target", options)

    def _add_restrictions(self) -> None:
        """Add quotas and policies. They come last, because older resources may violate them."""
        state = self._state
        for options in self._pool_quotas:
            self._add(f"Quotas of pool {options['name']}", "pool", options)
        # A new quota inherits its omitted limits from the default quota, so that one comes last.
        tenants = sorted(self._names(Section.QUOTAS), key=lambda name: name == DEFAULT_QUOTA_TENANT)
        for tenant in tenants:
            title = "Default quota" if tenant == DEFAULT_QUOTA_TENANT else f"Quota of {tenant}"
            self._add(title, "quota", convert.quota_options(state.quotas[tenant]))
        for name in self._names(Section.POLICIES):
            self._add(f"Policy {name}", "policy", {"name": name, "text": state.policies[name].text})


def _with_volume_pools(vm: VmRecord, volumes: Mapping[str, VolumeRecord]) -> VmRecord:
    """Name the pool of each of `volumes` that the VM's task would create in another pool."""
    disks = (
        replace(disk, pool=volume.pool or DEFAULT_POOL)
        if (volume := volumes.get(disk.volume)) and (volume.pool or "") != vm.spec.pool
        else disk
        for disk in vm.spec.disks
    )
    return replace(vm, spec=replace(vm.spec, disks=tuple(disks)))
