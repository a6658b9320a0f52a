"""The cases for the dialogs of hosts, high availability, operations, networks and access."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

from blixard.model.cluster import Role
from blixard.model.device import DeviceClassSpec
from blixard.model.governing import Amounts
from blixard.model.ha import HaMode
from blixard.model.network import NetworkSpec
from blixard.model.pool import PoolSpec
from blixard.model.security_group import SecurityGroupSpec, SecurityRule
from blixard.model.standby import Protect
from blixard.model.vm import VmSpec
from tests.support.notifications import MailServer, WebhookServer
from tests.support.security.certificates import certificates
from tests.support.waiting import wait_until
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import press
from tests.web.equivalents.case import AWKWARD, Case, Rounds, scenario
from tests.web.equivalents.faults import ORPHANED_VM, SLOW_VM
from tests.web.equivalents.vm_scenarios import create_vms, on_vm


def on_host(kind: str, node: str, item: str, fields: dict[str, Any], expected: Any) -> Case:
    """Return the case for an item of a host's menu."""
    return Case(kind, f"/hosts/{node}", [("Actions", item)], fields, expected)


@scenario("token.create token.revoke quota.set quota.remove policy.set policy.delete")
def access(cluster: WebCluster, _directory: Path) -> Rounds:
    client = cluster.client
    text = 'forbid (principal, action, resource)\nwhen { resource.tenant == "nobody" };'
    client.create_token("revoked", Role.VIEWER)
    client.set_policy("deleted", text)
    for tenant in ("limited", "unlimited"):
        client.set_quota(tenant, Amounts(vms=1, vcpus=2))

    def case(kind: str, name: str, step: Any, fields: dict[str, Any], expected: Any) -> Case:
        subject = kind.partition(".")[0]
        tab = "policies" if subject == "policy" else f"{subject}s"
        return Case(
            kind,
            f"/access/{tab}",
            [step],
            fields,
            {f"{subject}/{name}": expected},
            has_ids=kind == "token.revoke",
        )

    token = {"name": "ci", "role": "operator", "tenants": "acme, globex"}
    limits = {"limits.vms": "", "limits.memory_mib": "1.5"}
    limited = {"vms": 0, "vcpus": 2, "memory_mib": 1536}
    policy = {"name": "new", "text": f"// {AWKWARD}\n\n{text}"}
    yield [
        case("token.create", "ci", "Create token", token, {"tenants": ["acme", "globex"]}),
        case("token.revoke", "revoked", "Revoke revoked", {}, {"revoked": True}),
        case("quota.set", "limited", ("Actions for limited", "Set limits"), limits, limited),
        case("quota.set", "*", "Set quota", {"tenant": "*", "limits.vms": "99"}, {"vms": 99}),
        case("quota.remove", "unlimited", ("Actions for unlimited", "Remove"), {}, None),
        case("policy.set", "new", "Add policy", policy, {"text": policy["text"]}),
        case("policy.delete", "deleted", ("Actions for deleted", "Delete"), {}, None),
    ]


@scenario("pool.set pool.delete volume.move")
def pools(cluster: WebCluster, directory: Path) -> Rounds:
    client = cluster.client
    common = directory.parent  # The paths must be equal in all clusters.
    absent = str(common / "absent")
    client.set_pool(PoolSpec(name="deleted", path=absent))
    client.set_pool(PoolSpec(name="edited", path=absent, tenant="acme", nodes=("n1",)))
    client.set_pool(PoolSpec(name="fast", path=str(common), plain_directory=True))
    client.create_volume("cache", 8)

    def case(kind: str, name: str, step: Any, fields: dict[str, Any], expected: Any) -> Case:
        return Case(f"pool.{kind}", "/pools", [step], fields, {f"pool/{name}": expected})

    nas = {"spec.name": "nas", "spec.path": absent, "spec.shared": True}
    edit = {"spec.tenant": "", "spec.nodes": "", "spec.quotas_mib": "acme=2"}
    edited = {"tenant": "", "nodes": [], "quotas_mib": {"acme": 2048}}
    moved = {"volume/cache": {"pool": "fast"}}
    yield [
        case("set", "nas", "Create pool", nas, {"shared": True}),
        case("set", "edited", ("Actions for edited", "Edit"), edit, edited),
        case("delete", "deleted", ("Actions for deleted", "Delete"), {}, None),
        Case("volume.move", "/volumes", [("Actions for cache", "Move")], {"pool": "fast"}, moved),
    ]


@scenario("network.set network.delete")
def networks(cluster: WebCluster, _directory: Path) -> Rounds:
    cluster.client.set_network(NetworkSpec(name="deleted"))
    cluster.client.set_network(
        NetworkSpec(name="closed", subnet="10.22.0.0/24", gateway=True, gateway_allow=("10.1.2.3",))
    )
    cluster.client.set_network(
        NetworkSpec(name="edited", bridge="br0", trunk="10", tenant="acme", nodes=("n1",))
    )

    def case(kind: str, name: str, step: Any, fields: dict[str, Any], expected: Any) -> Case:
        return Case(f"network.{kind}", "/networks", [step], fields, {f"network/{name}": expected})

    vxlan = {"spec.name": "backend", "spec.subnet": "10.20.0.0/24", "spec.nodes": "n1, n2"}
    vlan = {"spec.name": "dmz", "kind": "bridge", "spec.bridge": "br0", "spec.vlan": "20"}
    edit = {"spec.trunk": "10,20-29", "spec.tenant": "", "spec.nodes": ""}
    edited = {"trunk": "10,20-29", "tenant": "", "nodes": []}
    routed = {
        "spec.name": "apps",
        "spec.subnet": "10.21.0.0/24",
        "spec.gateway": True,
        "spec.gateway_allow": "10.1.2.3, 10.2.0.0/16",
    }
    allowed = {"gateway": True, "gateway_allow": ["10.1.2.3/32", "10.2.0.0/16"]}
    close = {"spec.gateway_allow": "", "spec.gateway": False}
    yield [
        case("set", "apps", "Create network", routed, allowed),
        case("set", "closed", ("Actions for closed", "Edit"), close, {"gateway": None}),
        case("set", "backend", "Create network", vxlan, {"mtu": 1450, "nodes": ["n1", "n2"]}),
        case("set", "dmz", "Create network", vlan, {"bridge": "br0", "vlan": 20}),
        case("set", "edited", ("Actions for edited", "Edit"), edit, edited),
        case("delete", "deleted", ("Actions for deleted", "Delete"), {}, None),
    ]


@scenario("device-class.set device-class.delete")
def device_classes(cluster: WebCluster, _directory: Path) -> Rounds:
    for name in ("deleted", "edited"):
        spec = DeviceClassSpec(name=name, ids=("10de:2236",), addresses=("n1/0000:01:00.0",))
        cluster.client.set_device_class(spec)

    def case(kind: str, name: str, step: Any, fields: dict[str, Any], expected: Any) -> Case:
        changes = {f"device-class/{name}": expected}
        return Case(f"device-class.{kind}", "/devices", [step], fields, changes)

    new = {"spec.name": "key", "spec.bus": "usb", "spec.ids": "0529:0001", "spec.serials": "A 1"}
    edit = {"spec.addresses": "", "spec.tenants": "*"}
    edited = {"addresses": [], "tenants": ["*"]}
    yield [
        case("set", "key", "Create device class", new, {"bus": "usb", "serials": ["A 1"]}),
        case("set", "edited", ("Actions for edited", "Edit"), edit, edited),
        case("delete", "deleted", ("Actions for deleted", "Delete"), {}, None),
    ]


@scenario("security-group.set security-group.delete")
def security_groups(cluster: WebCluster, _directory: Path) -> Rounds:
    rules = (SecurityRule(protocol="tcp", ports="22"),)
    for name in ("deleted", "edited"):
        cluster.client.set_security_group(SecurityGroupSpec(name=name, ingress=rules, egress=rules))

    def case(kind: str, name: str, steps: Any, fields: dict[str, Any], expected: Any) -> Case:
        changes = {f"security-group/{name}": expected}
        return Case(f"security-group.{kind}", "/security-groups", steps, fields, changes)

    new = {"spec.name": "db", "tenant": "acme", "spec.ingress[0].ports": "postgresql"}
    new |= {"spec.ingress[0].label": "role=web"}
    rule = {"protocol": "tcp", "ports": "5432", "address": "", "label": "role=web"}
    text = 'For "web", ports=1'
    new |= {"spec.ingress[1].protocol": "vrrp", "spec.ingress[1].group": "db"}
    new |= {"spec.ingress[1].description": text, "spec.allowed_addresses": "10.0.0.9"}
    vrrp = dict(rule, protocol="vrrp", ports="", label="", group="db", description=text)
    created = {"tenant": "acme", "ingress": [rule, vrrp], "allowed_addresses": ["10.0.0.9/32"]}
    edit = {"spec.description": "SSH", "spec.ingress[0].address": "10.0.0.0/8"}
    rule = {"protocol": "tcp", "ports": "22", "address": "10.0.0.0/8", "label": ""}
    edited = {"description": "SSH", "ingress": [rule], "egress": []}
    add_rule = partial(press, name="Add ingress rule")
    remove_rule = partial(press, name="Remove egress rule 1")
    yield [
        case("set", "db", ["Create security group", add_rule, add_rule], new, created),
        case("set", "edited", [("Actions for edited", "Edit"), remove_rule], edit, edited),
        case("delete", "deleted", [("Actions for deleted", "Delete")], {}, None),
    ]


@scenario("notification.set notification.delete")
def notification_targets(cluster: WebCluster, _directory: Path) -> Rounds:
    def case(kind: str, name: str, step: Any, fields: dict[str, Any], expected: Any) -> Case:
        changes = {f"notification-target/{name}": expected}
        return Case(f"notification.{kind}", "/notifications", [step], fields, changes)

    with MailServer() as mail, WebhookServer() as hook:
        for name in ("deleted", "edited"):
            cluster.client.set_notification_target(hook.spec(name), url=hook.url)
        new = {"spec.name": "ops", "spec.smtp_host": "127.0.0.1", "spec.smtp_port": str(mail.port)}
        new |= {"spec.sender": "a@example.com", "spec.recipients": "b@example.com, c@example.com"}
        new |= {"spec.ca_certificate": certificates().ca.decode()}
        created = {"smtp_port": mail.port, "recipients": ["b@example.com", "c@example.com"]}
        edit, edited = {"spec.min_severity": "critical"}, {"min_severity": "critical"}
        yield [
            case("set", "ops", "Create target", new, created),
            case("set", "edited", ("Actions for edited", "Edit"), edit, edited),
            case("delete", "deleted", ("Actions for deleted", "Delete"), {}, None),
        ]
        for name in ("ops", "edited"):
            cluster.client.delete_notification_target(name)


@scenario("session.end")
def sessions(cluster: WebCluster, _directory: Path) -> Rounds:
    cluster.client.create_sign_in_link(role=Role.VIEWER)
    ended: dict[str, Any] = {"sessions": {"roles": []}}
    yield [Case("session.end", "/access/sessions", ["End the session"], {}, ended, has_ids=True)]


@scenario("host.cordon host.uncordon host.drain host.return host.rebalance ha.disarm ha.arm")
def maintenance(cluster: WebCluster, _directory: Path) -> Rounds:
    create_vms(cluster, "guest", "n2")
    create_vms(cluster, "stays", "n3")
    create_vms(cluster, "idle", "n2", running=False)
    cordoned = {"node/n3": {"state": "cordoned", "reason": AWKWARD}}
    drain = {"reason": "new kernel", "unmovable": "leave", "all_vms": True}
    drained = {"node/n2": {"state": "drained", "vms": 0}}
    yield [
        on_host("host.cordon", "n3", "Cordon", {"reason": AWKWARD}, cordoned),
        on_host("host.drain", "n2", "Drain", drain, drained),
        Case("ha.disarm", "/ha", ["Disarm"], {}, {"ha": {"armed": False}}),
    ]
    returned = {"node/n2": {"state": "active"}, "vm/guest": {"node": "n2", "state": "running"}}
    yield [
        on_host("host.uncordon", "n3", "Uncordon", {}, {"node/n3": {"state": "active"}}),
        on_host("host.return", "n2", "Return VMs", {}, returned),
        Case("ha.arm", "/ha", ["Arm"], {}, {"ha": {"armed": True}}),
    ]
    # Several VMs would migrate without the limit. Their sizes make the choice unambiguous.
    host_mib = cluster.client.nodes().nodes[0].memory_mib
    for share in (5, 6, 7, 8):
        create_vms(cluster, f"large{share}", memory_mib=host_mib // share)
        cluster.client.update_vm(VmSpec(name=f"large{share}"), home="*")
    balanced = {"operations": {"balance_cluster  completed": 1}}
    yield [Case("host.rebalance", "/hosts", ["Rebalance"], {"moves": "1"}, balanced)]


@scenario("ha.end-wait")
def missing_host(cluster: WebCluster, _directory: Path) -> Rounds:
    client = cluster.client
    wait_until(lambda: not any(node.message for node in client.ha_status().nodes))
    create_vms(cluster, "awaited", "n3", protect=Protect(copies=2), ha=HaMode.RESTART)
    wait_until(lambda: client.ha_status().vms[0].armed)
    cluster.shut_down("n3")
    wait_until(lambda: any(node.silent_since_ms for node in client.nodes().nodes))
    yield [Case("ha.end-wait", "/ha", ["End the wait"], {}, {"ha": {"awaited": 0}})]
    cluster.start("n3")


@scenario("host.balancing")
def load_balancing(_cluster: WebCluster, _directory: Path) -> Rounds:
    settings = {"balance_threshold_percent": 70, "balance_moves_per_hour": 9}
    inputs = {f"rules.{name}": str(value) for name, value in settings.items()}
    inputs["rules.balance_mode"] = "recommend"
    expected = {"placement_rules": {"balance_mode": "recommend", **settings}}
    yield [Case("host.balancing", "/hosts", ["Configure"], inputs, expected)]


@scenario(
    "operation.cancel operation.resolve vm.failover host.failover old-disk.delete old-disk.return"
)
def failures(cluster: WebCluster, _directory: Path) -> Rounds:
    client, lost = cluster.client, ("lost", "lost2", "lost3")
    create_vms(cluster, SLOW_VM)
    create_vms(cluster, ORPHANED_VM, "n3")
    client.cordon_node("n1")  # leaves one choice for the replicas
    create_vms(cluster, " ".join(lost), "n3", protect=Protect(copies=1))
    wait_until(lambda: all(_has_replica(cluster, name) for name in lost))
    slow, orphaned = (client.migrate_vm(name, "n2").id for name in (SLOW_VM, ORPHANED_VM))
    wait_until(lambda: client.operation(orphaned).state.value in ("transferring", "switching"))
    cluster.kill("n3")
    wait_until(lambda: client.operation(orphaned).waits_for == "n3")
    cancelled = {"operations": {f"migrate_vm {SLOW_VM} cancelled": 1}}
    fenced, failed_over = {"host_is_off": True}, {"node": "n2", "state": "running"}
    resolved = {f"vm/{ORPHANED_VM}": failed_over}
    yield [
        Case("operation.cancel", f"/operations/{slow}", ["Cancel"], {}, cancelled, has_ids=True),
        Case(
            "operation.resolve",
            f"/operations/{orphaned}",
            ["Finish without"],
            fenced,
            resolved,
            has_ids=True,
        ),
        on_vm("vm.failover", "lost", "Fail over", fenced, failed_over),
    ]
    both = {"vm/lost2": failed_over, "vm/lost3": failed_over}
    yield [on_host("host.failover", "n3", "Fail over", {"confirmation": "n3"}, both)]
    cluster.start("n3")
    client.uncordon_node("n1")
    wait_until(lambda: {disk.state.value for disk in client.old_disks()} == {"kept"})
    button = "Delete the old disk of lost2"
    typed = {"confirmation": "lost2"}
    yield [
        Case("old-disk.delete", "/hosts", [button], typed, {"old_disk/lost2": None}, has_ids=True)
    ]
    button = "Return lost3 to its old disk"
    returned = {"vm/lost3": {"node": "n3"}, "old_disk/lost3": {"node": "n2", "state": "kept"}}
    yield [Case("old-disk.return", "/hosts", [button], {}, returned, has_ids=True)]


def _has_replica(cluster: WebCluster, name: str) -> bool:
    protection = cluster.client.vm(name).status.protection
    return protection is not None and protection.taken_at_ms > 0


@scenario("maintenance.acquire maintenance.release")
def maintenance_lock(_cluster: WebCluster, _directory: Path) -> Rounds:
    fields = {"owner": "alice@desk:4711:0a1b2c3d", "reason": AWKWARD}
    acquired = {"maintenance": {"locked": True, "nodes": ["n2"], "reason": AWKWARD}}
    yield [on_host("maintenance.acquire", "n2", "Acquire maintenance lock", fields, acquired)]
    released = {"maintenance": {"locked": False}}
    yield [Case("maintenance.release", "/", ["Release lock"], {}, released)]


@scenario("recovery.resume")
def restore_pause(cluster: WebCluster, _directory: Path) -> Rounds:
    cluster.client.set_restore_pause(paused=True)
    yield [Case("recovery.resume", "/", ["Resume"], {}, {"recovery": {"paused": False}})]
