"""Steps that change what the VMs depend on: limits, pools, networks, images and access."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from blixard.cloud_init.first_boot import user_data
from blixard.model import isolation
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import Amounts, VmLimits
from blixard.model.network import NetworkSpec
from blixard.model.replicated.members import MemberRole
from blixard.model.security_group import SecurityGroupSpec
from blixard.model.tenant import SHARED
from blixard.model.vm import Isolation, VmSpec
from tests.support.simulation import threads
from tests.support.ssh.public_keys import public_key
from tests.system.sim.cluster.actor import Actor, listed_in, require, step
from tests.system.sim.cluster.world import NETWORK, TENANTS


def _temporarily(actor: Actor, change: Callable[[], object], undo: Callable[[], object]) -> None:
    """Make a change for a few seconds. A request that fails may still have had its effect."""
    with suppress(BlixardError):
        change()
        actor.keep_fault(1, 5)
    while True:
        try:
            undo()
            return
        except BlixardError as error:
            if error.code is Code.NOT_FOUND:
                return
            threads.sleep(10)


@step(0.3, "SetTenantQuota", "RemoveTenantQuota")
def limit_tenant(actor: Actor) -> None:
    admin, tenant = actor.admin, actor.pick(TENANTS)
    per_vm = VmLimits(default_cpu_weight=50, max_cpu_limit=1.0)
    limit = partial(admin.set_quota, tenant, Amounts(vms=2, disk_mib=6), vm_limits=per_vm)
    _temporarily(actor, limit, partial(admin.remove_quota, tenant))


@step(0.3, "SetPlacementRules")
def limit_memory(actor: Actor) -> None:
    def set_share(per_mille: int) -> None:
        rules = replace(actor.state.placement_rules, memory_per_mille=per_mille)
        actor.admin.set_placement_rules(rules, ["memory_per_mille"])

    _temporarily(actor, partial(set_share, 60), partial(set_share, 1000))


@step(0.05, "SetPolicy", "DeletePolicy")
def forbid_deletions(actor: Actor) -> None:
    admin, text = (
        actor.admin,
        'forbid (principal, action == Action::"VmService/DeleteVm", resource);',
    )
    name = actor.new_name("p")
    _temporarily(actor, partial(admin.set_policy, name, text), partial(admin.delete_policy, name))


@step(0.1, "SetRestorePause")
def pause_cleanup(actor: Actor) -> None:
    pause = actor.admin.set_restore_pause
    _temporarily(actor, partial(pause, paused=True), partial(pause, paused=False))


@step(0.05, "SetMemberRole")
def demote_voter(actor: Actor) -> None:
    require(not actor.world.faulty and len(actor.state.voters()) == len(actor.world.voters))
    set_role = partial(actor.admin.set_member_role, name := actor.pick(actor.world.voters))
    demote, promote = (partial(set_role, role) for role in (MemberRole.LEARNER, MemberRole.VOTER))
    with listed_in(actor.world.faulty, name):
        _temporarily(actor, demote, promote)


@step(0.3, "SetVmRetention")
def change_retention(actor: Actor) -> None:
    actor.admin.set_vm_retention(actor.pick((0, 60, 3600)))


@step(0.2, "SetNetwork", "DeleteNetwork")
def remove_network(actor: Actor) -> None:
    create = partial(actor.admin.set_network, NetworkSpec(name=NETWORK, subnet="10.20.0.0/24"))
    _temporarily(actor, partial(actor.admin.delete_network, NETWORK), create)


@step(0.2, "SetDeviceClass", "DeleteDeviceClass")
def remove_device_class(actor: Actor) -> None:
    admin, spec = actor.admin, actor.pick(actor.state.device_classes.values()).spec
    delete = partial(admin.delete_device_class, spec.name)
    _temporarily(actor, delete, partial(admin.set_device_class, spec))


@step(0.1, "SetPool", "DeletePool")
def remove_pool(actor: Actor) -> None:
    admin, spec = actor.admin, actor.state.pools[actor.pick(actor.state.pools)].spec
    _temporarily(actor, partial(admin.delete_pool, spec.name), partial(admin.set_pool, spec))


@step(1, "SetSecurityGroup", "DeleteSecurityGroup", "UpdateVm")
def change_security_group(actor: Actor) -> None:
    vm = actor.vm()
    client = actor.tenant(name := vm.owner)
    if name not in actor.state.security_groups:
        client.set_security_group(SecurityGroupSpec(name=name))
    elif actor.chance(0.5):
        client.delete_security_group(name)
    else:
        spec = VmSpec(name=vm.name, security_groups=() if vm.spec.security_groups else (name,))
        client.update_vm(spec, update_mask=["security_groups"])


@step(0.5, "UpdateVm")
def change_isolation(actor: Actor) -> None:
    spec = VmSpec(
        name=actor.vm().name,
        isolation=actor.pick(tuple(Isolation)),
        allow_host_loopback=actor.chance(0.5),
        allow_duplicate_addresses=actor.chance(0.5),
    )
    actor.admin.update_vm(spec, update_mask=[actor.pick(sorted(isolation.FIELDS))])


@step(0.5, "UpdateVm")
def change_ssh_key(actor: Actor) -> None:
    vm = actor.vm()
    spec = VmSpec(
        name=vm.name, user_data=user_data("", [public_key(actor.pick((1, 2, 3)))], "", ())
    )
    actor.tenant(vm.owner).update_vm(spec, first_boot_only=actor.chance(0.2))


@step(0.3, "CreateToken", "RevokeToken", "CreateEnrolment", "RevokeEnrolment")
def issue_and_revoke_token(actor: Actor) -> None:
    if actor.chance(0.5):
        actor.admin.revoke_enrolment(actor.admin.create_enrolment()[1].id)
    else:
        actor.admin.create_token(name := actor.new_name("t"), Role.VIEWER)
        tokens = actor.state.tokens.values()
        actor.admin.revoke_token(actor.pick(token.id for token in tokens if token.name == name))


@step(0.1, "RaisePlatform", "InitVmBackupStore", "RenewMemberCertificate")
def repeat_setup(actor: Actor) -> None:
    admin = actor.admin
    actor.random.choice(
        (admin.raise_platform, admin.init_vm_backup_store, admin.renew_certificate)
    )()


@step(
    1,
    *("UploadVmImage", "ApplyVmImage", "DeleteVmImage", "VerifyVmImage", "SetImageRules"),
    *("PrefetchVmImage", "PinVmImage", "ReplicateVmImage", "DropVmImageCopy"),
)
def manage_image(actor: Actor) -> None:
    """Version 2 shares its file with the image of the VMs, which must survive every request."""
    admin, node, image = actor.admin, actor.host().name, ("tiny", "2")
    if "tiny:2" not in actor.state.images:
        admin.upload_image(actor.world.root / "tiny.img", *image, tenant=SHARED)
        return
    rules = replace(actor.state.image_rules, replicas=actor.pick((2, 3)))
    calls = (
        partial(admin.apply_image, *image, absent=True),
        partial(admin.delete_image, *image),
        partial(admin.verify_image, *image),
        partial(admin.set_image_rules, rules, ["replicas"]),
        partial(admin.prefetch_image, *image, [node]),
        partial(admin.unpin_image, "tiny", "1", [node]),
        partial(admin.replicate_image, *image, actor.pick((1, 2))),
        partial(admin.drop_image_copy, *image, node=node),
    )
    actor.random.choice(calls)()
