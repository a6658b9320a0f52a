"""A dialog that creates changes nothing that exists, and one that edits undoes no other change."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from blixard.client import Client
from blixard.model.device import DeviceClassSpec
from blixard.model.governing import Amounts, ExtraAmounts
from blixard.model.image import ImageRules
from blixard.model.network import NetworkSpec
from blixard.model.notification import NotificationTargetSpec, TargetType, WebhookFormat
from blixard.model.offsite import OffsiteCopySpec
from blixard.model.placement import PlacementRules
from blixard.model.pool import PoolSpec
from blixard.model.problem import Severity
from blixard.model.schedule import BackupScheduleSpec, Retention
from blixard.model.security_group import SecurityGroupSpec, SecurityRule
from blixard.model.vm import VmSpec, WaitCondition
from tests.support.notifications import WebhookServer
from tests.support.programs.daemon import ROOT
from tests.support.web.browser import Visit, navigate
from tests.support.web.cluster import WebCluster, web_cluster
from tests.support.web.dialogs import fill
from tests.web.equivalents.case import Case, close_dialogs, fill_case, open_case
from tests.web.equivalents.state import State, matches, read_state
from tests.web.equivalents.test_dialogs import SCENARIOS
from tests.web.equivalents.vm_scenarios import MORE, create_vms, on_vms

POLICY = 'forbid (principal, action, resource) when { resource.tenant == "nobody" };'
URL = "the address of the webhook server"
"""In a case's fields, `with_webhook` replaces this text."""


def with_webhook(case: Case, server: WebhookServer) -> Case:
    fields = {name: server.url if value == URL else value for name, value in case.fields.items()}
    return replace(case, fields=fields)


def hook(name: str, **settings: Any) -> NotificationTargetSpec:
    settings = {"min_severity": Severity.CRITICAL} | settings
    return NotificationTargetSpec(name=name, type=TargetType.WEBHOOK, **settings)


@pytest.fixture(scope="module")
def server() -> Iterator[WebhookServer]:
    with WebhookServer() as started:
        yield started


@pytest.fixture(scope="module")
def cluster(
    tmp_path_factory: pytest.TempPathFactory, server: WebhookServer
) -> Iterator[WebCluster]:
    """A cluster in which each kind of resource has one named ``old``."""
    directory = tmp_path_factory.mktemp("expectations")
    # The copy stays paused, so the bucket file need not exist.
    with web_cluster(filled=False, settings={"backup.buckets": f"old={directory}/b"}) as started:
        client = started.client
        (directory / "base").write_bytes(bytes(2**20))
        client.upload_image(directory / "base", "base", "1", tenant="shared")
        create_vms(started, "old other", running=False)
        client.create_snapshot("old", "old")
        client.wait_snapshot("old", "old")
        client.backup_vm("old")
        client.create_volume("old", 64)
        schedule = BackupScheduleSpec(name="old", vms=("none",), at=("02:30",), keep=Retention(9))
        client.set_backup_schedule(schedule)
        client.set_offsite_copy(OffsiteCopySpec(name="old", paused=True), allow_unencrypted=True)
        client.set_policy("old", POLICY)
        client.set_quota("old", Amounts(vms=9, vcpus=9))
        client.set_notification_target(hook("old"), url=server.url)
        client.set_network(NetworkSpec(name="old"))
        client.set_pool(PoolSpec(name="old", path=str(directory), plain_directory=True))
        client.set_device_class(DeviceClassSpec(name="old", ids=("10de:2236",)), fields=["ids"])
        ssh = SecurityRule(protocol="tcp", ports="22")
        client.set_security_group(SecurityGroupSpec(name="old", ingress=(ssh,)))
        yield started


@pytest.fixture(scope="module")
def tab(browser: Browser, cluster: WebCluster) -> Iterator[Page]:
    with Visit(browser, cluster.origin()) as visit:
        visit.allow("status of 507")  # a quota's refusal
        yield visit.open_loaded("/operations", token=cluster.tokens["admin"])


@pytest.fixture
def page(tab: Page) -> Iterator[Page]:
    """The tab that the tests share, without a dialog."""
    yield tab
    close_dialogs(tab)
    navigate(tab, "/operations")


def state_of(cluster: WebCluster) -> State:
    return read_state(cluster.client, cluster.root)


def creation(kind: str, route: str, step: Any, key: str, fields: dict[str, Any]) -> Case:
    """Return a case whose input has the name of the resource `key` of the state."""
    return Case(kind, route, [step] if step else [], fields, {key: {}})


NAMED = {"spec.name": "old"}
CREATIONS = [
    creation("vm.create", "/create-vm", None, "vm/old", NAMED | {"spec.vcpus": "2"}),
    creation("vm.clone", "/vms/other", (MORE, "Clone"), "vm/old", NAMED),
    creation("vm.rename", "/vms/other", (MORE, "Rename"), "vm/old", {"new_name": "old"}),
    creation(
        "snapshot.create", "/vms/old/snapshots", "Take snapshot", "vm/old", {"snapshot": "old"}
    ),
    creation("volume.create", "/volumes", "Create volume", "volume/old", {"name": "old"}),
    creation(
        "volume.create",
        "/volumes",
        "Create volume",
        "volume/old",
        {"name": "old", "size_mib": "0.01"},
    ),
    creation("schedule.create", "/backups/schedules", "Create schedule", "schedule/old", NAMED),
    creation("offsite.create", "/backups/offsite", "Create off-site copy", "old", NAMED),
    creation(
        "quota.set",
        "/access/quotas",
        "Set quota",
        "quota/old",
        {"tenant": "old", "limits.vms": "1"},
    ),
    *(
        creation(
            "policy.set",
            "/access/policies",
            "Add policy",
            f"policy/{name}",
            {"name": name, "text": f"// new\n{POLICY}"},
        )
        for name in ("old", "admin")
    ),
    creation(
        "notification.set",
        "/notifications",
        "Create target",
        "notification-target/old",
        NAMED | {"spec.type": "webhook", "url": URL},
    ),
    creation(
        "network.set", "/networks", "Create network", "network/old", NAMED | {"spec.mtu": "1400"}
    ),
    creation("pool.set", "/pools", "Create pool", "pool/old", NAMED | {"spec.path": "/mnt/new"}),
    creation(
        "device-class.set",
        "/devices",
        "Create device class",
        "device-class/old",
        NAMED | {"spec.ids": "8086:10ca"},
    ),
    creation(
        "security-group.set",
        "/security-groups",
        "Create security group",
        "security-group/old",
        NAMED | {"spec.description": "new"},
    ),
    creation(
        "image.upload",
        "/images",
        "Upload image",
        "image/base",
        {"size_bytes": Path(__file__), "name": "base", "version": "1"},
    ),
]

Other = Callable[[Client], object]
EDIT = ("Actions for old", "Edit")


def describe_vm(text: str) -> Other:
    return lambda client: client.update_vm(VmSpec(name="old", description=text))


def set_schedule(**fields: Any) -> Other:
    spec = BackupScheduleSpec(name="old", **fields)
    return lambda client: client.set_backup_schedule(spec, update_mask=list(fields))


def set_copy(**fields: Any) -> Other:
    spec = OffsiteCopySpec(name="old", **fields)
    return lambda client: client.set_offsite_copy(spec, update_mask=list(fields))


def edit(kind: str, route: str, step: Any, fields: dict[str, Any], key: str, **both: Any) -> Case:
    """Return a case that expects the user's change and the other person's change."""
    return Case(kind, route, [step] if step else [], fields, {key: both})


EDITS: list[tuple[Case, Other]] = [
    (
        edit(
            "vm.edit", "/edit-vm/old", None, {"spec.vcpus": "2"}, "vm/old", vcpus=2, description="a"
        ),
        describe_vm("a"),
    ),
    (
        on_vms(
            "vms.label",
            "old",
            "Label",
            {"key": "k", "value": "v"},
            {"labels": {"k": "v", "their": "v"}},
        ),
        lambda client: client.apply_vm(VmSpec(name="old"), add_labels={"their": "v"}),
    ),
    (
        edit(
            "vm.replication",
            "/vms/old/replication",
            "Set up",
            {},
            "vm/old",
            protect={"copies": 1},
            description="b",
        ),
        describe_vm("b"),
    ),
    (
        edit(
            "volume.resize",
            "/volumes",
            ("Actions for old", "Grow"),
            {"size_mib": "0.125"},
            "volume/old",
            size_mib=128,
            deletion_protection=True,
        ),
        lambda client: client.apply_volume("old", deletion_protection=True),
    ),
    (
        edit(
            "volume.protect",
            "/volumes",
            ("Actions for old", "Allow deletion"),
            {},
            "volume/old",
            size_mib=129,
            deletion_protection=False,
        ),
        lambda client: client.apply_volume("old", size_mib=129),
    ),
    (
        edit(
            "volume.move",
            "/volumes",
            ("Actions for old", "Move"),
            {"pool": "old"},
            "volume/old",
            pool="old",
            size_mib=130,
        ),
        lambda client: client.apply_volume("old", size_mib=130),
    ),
    (
        edit(
            "schedule.edit",
            "/backups/schedules",
            EDIT,
            {"spec.at": "04:00"},
            "schedule/old",
            at=["04:00"],
            keep={"last": 20},
        ),
        set_schedule(keep=Retention(20)),
    ),
    (
        edit(
            "schedule.pause",
            "/backups/schedules",
            ("Actions for old", "Pause"),
            {},
            "schedule/old",
            paused=True,
            keep={"last": 21},
        ),
        set_schedule(keep=Retention(21)),
    ),
    (
        edit(
            "offsite.edit",
            "/backups/offsite",
            EDIT,
            {"spec.rate_mib": "5"},
            "old",
            rate_mib=5,
            every_seconds=7200,
        ),
        set_copy(every_seconds=7200),
    ),
    (
        edit(
            "quota.set",
            "/access/quotas",
            ("Actions for old", "Set limits"),
            {"limits.vms": "5"},
            "quota/old",
            vms=5,
            vcpus=2,
        ),
        lambda client: client.set_quota("old", Amounts(vms=9, vcpus=2)),
    ),
    (
        edit(
            "notification.set",
            "/notifications",
            EDIT,
            {"spec.min_severity": "warning"},
            "notification-target/old",
            min_severity="warning",
            format="slack",
        ),
        lambda client: client.set_notification_target(hook("old", format=WebhookFormat.SLACK)),
    ),
    (
        edit(
            "network.set",
            "/networks",
            EDIT,
            {"spec.mtu": "1400"},
            "network/old",
            mtu=1400,
            nodes=["n1"],
        ),
        lambda client: client.set_network(NetworkSpec(name="old", nodes=("n1",)), fields=["nodes"]),
    ),
    (
        edit(
            "pool.set",
            "/pools",
            EDIT,
            {"spec.quotas_mib": "a=1"},
            "pool/old",
            quotas_mib={"a": 1024},
            tenant="default",
        ),
        lambda client: client.set_pool(PoolSpec(name="old", tenant="default"), fields=["tenant"]),
    ),
    (
        edit(
            "device-class.set",
            "/devices",
            EDIT,
            {"spec.ids": "8086:10ca"},
            "device-class/old",
            ids=["8086:10ca"],
            tenants=["a"],
        ),
        lambda client: client.set_device_class(
            DeviceClassSpec(name="old", tenants=("a",)), fields=["tenants"]
        ),
    ),
    (
        edit(
            "security-group.set",
            "/security-groups",
            EDIT,
            {"spec.description": "a"},
            "security-group/old",
            description="a",
            ingress=[],
        ),
        lambda client: client.set_security_group(SecurityGroupSpec(name="old"), fields=["ingress"]),
    ),
    (
        edit(
            "image.placement",
            "/images/base/1",
            ("Actions", "Replicas and pins"),
            {"pin-n3": True},
            "image/base",
            placing={"pins": ["n3"], "replicas": 3},
        ),
        lambda client: client.replicate_image("base", "1", 3),
    ),
    (
        edit(
            "image.rules",
            "/images",
            "Rules",
            {"rules.unused_days": "7"},
            "image_rules",
            unused_days=7,
            versions=9,
        ),
        lambda client: client.set_image_rules(ImageRules(versions=9), ["versions"]),
    ),
    (
        edit(
            "host.balancing",
            "/hosts",
            "Configure",
            {"rules.balance_moves_per_hour": "9"},
            "placement_rules",
            balance_moves_per_hour=9,
            balance_threshold_percent=70,
        ),
        lambda client: client.set_placement_rules(
            PlacementRules(balance_threshold_percent=70), ["balance_threshold_percent"]
        ),
    ),
]
"""Each edit, and another person's change of a different field."""

CONFLICTS: list[tuple[Case, Other]] = [
    (
        Case("policy.set", "/access/policies", [EDIT], {"text": f"// mine\n{POLICY}"}, {}),
        lambda client: client.set_policy("old", f"// theirs\n{POLICY}"),
    ),
    (
        Case("deleted-vm.retention", "/deleted-vms", ["Set retention"], {"seconds": "1"}, {}),
        lambda client: client.set_vm_retention(3 * 86400),
    ),
    (
        Case("schedule.edit", "/backups/schedules", [EDIT], {"spec.selection": "all"}, {}),
        set_schedule(labels={"env": "none"}),
    ),
    (
        Case("notification.set", "/notifications", [EDIT], {"url": URL}, {}),
        lambda client: client.set_notification_target(hook("old", format=WebhookFormat.GOTIFY)),
    ),
]
"""Edits that cannot be combined with the other person's change."""

METHOD_ONLY_CREATES = """
    backup.restore deleted-vm.undelete image.fetch image.pull token.create unused.adopt
"""
"""Dialogs whose method cannot replace anything, unless the user chooses that."""
SWITCHES = "offsite.pause vm.ha"
"""Edits without input, whose cases would need a reachable bucket or a shared pool."""
ACTIONS = """
    backup-store.init backup-store.prune backup.create backup.delete backup.drill
    backup.restore-disk backup.restore-firmware backup.verify deleted-vm.purge device-class.delete
    ha.arm ha.disarm ha.end-wait host.cordon host.drain host.failover host.rebalance
    host.renew-certificate host.resync host.return host.uncordon image.cancel-transfer image.delete
    image.drop-replica maintenance.acquire maintenance.release network.delete notification.delete
    offsite.delete offsite.run old-disk.delete old-disk.return operation.cancel operation.resolve
    platform.raise policy.delete pool.accept-empty pool.delete quota.remove recovery.resume
    schedule.delete schedule.prune security-group.delete session.end snapshot.delete
    snapshot.revert token.revoke unused.delete vm.cancel-copy vm.delete vm.failover vm.keep-disks
    vm.migrate vm.pause vm.rebuild vm.recreate-disk vm.recreate-firmware vm.restart vm.resume
    vm.start vm.stop vms.delete vms.migrate vms.restart vms.start vms.stop volume.delete
"""
"""Dialogs that neither name a new resource nor edit settings."""


def kind_of(value: object) -> str:
    return value.kind if isinstance(value, Case) else ""


def test_every_dialog_has_a_case_or_a_reason() -> None:
    tested = {case.kind for case in (*CREATIONS, *(case for case, _ in (*EDITS, *CONFLICTS)))}
    listed = set(f"{METHOD_ONLY_CREATES} {SWITCHES} {ACTIONS}".split())
    assert tested | listed == {kind for scenario in SCENARIOS.values() for kind in scenario.kinds}


@pytest.mark.long
@pytest.mark.parametrize("case", CREATIONS, ids=kind_of)
def test_a_taken_name_changes_nothing(
    page: Page, cluster: WebCluster, server: WebhookServer, case: Case
) -> None:
    (key,) = case.expected
    before = state_of(cluster)[key]
    form = fill_case(page, with_webhook(case, server))
    if case.kind in {"quota.set", "policy.set"}:  # These methods have no dry run that refuses.
        expect(form.locator("[data-confirm]")).to_be_disabled()
    if form.locator("[data-confirm]").is_enabled():
        form.locator("[data-confirm]").click()
    expect(form.get_by_role("alert").filter(has_text="already").first).to_be_in_viewport()
    assert state_of(cluster)[key] == before


@pytest.mark.long
@pytest.mark.parametrize(("case", "other"), EDITS, ids=kind_of)
def test_a_change_of_another_field_survives(
    page: Page, cluster: WebCluster, case: Case, other: Other
) -> None:
    form = open_case(page, case)
    expect(form.locator("[data-equivalent]")).to_have_count(2)
    other(cluster.client)
    with page.expect_request(lambda request: "expect_revision" in (request.post_data or "")):
        form.locator("[data-confirm]").click()
    expect(form.locator("[data-confirm]")).to_have_count(0)
    state = state_of(cluster)
    assert matches(state, case.expected), {key: state[key] for key in case.expected}


@pytest.mark.long
@pytest.mark.parametrize(("case", "other"), CONFLICTS, ids=kind_of)
def test_a_conflict_is_visible(
    page: Page, cluster: WebCluster, server: WebhookServer, case: Case, other: Other
) -> None:
    form = open_case(page, with_webhook(case, server))
    other(cluster.client)
    form.locator("[data-confirm]").click()
    expect(form.get_by_text("Changed by somebody else")).to_be_in_viewport(ratio=1)


@pytest.mark.long
def test_a_quota_keeps_a_new_device_limit(page: Page, cluster: WebCluster) -> None:
    client, steps = cluster.client, [("Actions for devices", "Set limits")]
    client.set_quota("devices", Amounts(vms=1))
    fields = {"extra_limits.image_mib": "1"}
    form = open_case(page, Case("quota.set", "/access/quotas", steps, fields, {}))
    client.set_quota("devices", Amounts(vms=1), extra_limits=ExtraAmounts(devices=3))
    form.locator("[data-confirm]").click()
    expect(form).to_have_count(0)
    assert client.quota("devices").extra_limits == ExtraAmounts(image_mib=1024, devices=3)


@pytest.mark.long
def test_an_edit_does_not_recreate_a_deleted_resource(page: Page, cluster: WebCluster) -> None:
    cluster.client.set_policy("gone", POLICY)
    steps, fields = [("Actions for gone", "Edit")], {"text": f"// mine\n{POLICY}"}
    form = open_case(page, Case("policy.set", "/access/policies", steps, fields, {}))
    cluster.client.delete_policy("gone")
    form.locator("[data-confirm]").click()
    expect(form.get_by_text("was deleted or renamed")).to_be_in_viewport()
    assert "policy/gone" not in state_of(cluster)


@pytest.mark.long
def test_a_reply_without_a_revision_does_not_turn_the_check_off(
    page: Page, cluster: WebCluster
) -> None:
    def answer_like_the_last_release(route: Route) -> None:
        route.fulfill(json={"seconds": 0, "changed": False, "revision": 0})

    page.route("**/GetVmRetention", answer_like_the_last_release)
    case = Case("deleted-vm.retention", "/deleted-vms", ["Set retention"], {"seconds": "1"}, {})
    form = open_case(page, case)
    page.unroute("**/GetVmRetention")
    cluster.client.set_vm_retention(5 * 86400)
    form.locator("[data-confirm]").click()
    expect(form.get_by_text("Changed by somebody else")).to_be_visible()


@pytest.mark.long
def test_a_new_url_does_not_drop_the_headers(
    page: Page, cluster: WebCluster, server: WebhookServer
) -> None:
    client = cluster.client
    client.set_notification_target(hook("keyed"), url=f"{server.url}-old", headers={"X-Key": "old"})
    steps = [("Actions for keyed", "Edit")]
    case = Case("notification.set", "/notifications", steps, {"url": server.url}, {})
    form = fill_case(page, case)
    expect(form.get_by_text("value of X-Key is missing")).to_be_in_viewport()
    expect(form.locator("[data-confirm]")).to_be_disabled()
    fill(form, headers="X-Key: new")
    form.locator("[data-confirm]").click()
    expect(form).to_have_count(0)
    client.send_test_notification("keyed")
    assert server.requests[-1][1]["X-Key"] == "new"
    client.delete_notification_target("keyed")


def use_vm(kind: str, step: Any, **fields: str) -> Case:
    return Case(kind, "/vms/reused", [step], fields, {})


@pytest.mark.long
@pytest.mark.parametrize(
    ("case", "is_upgrading"),
    [
        (use_vm("vm.delete", (MORE, "Delete"), confirmation="reused"), False),
        (use_vm("vm.start", "Start"), True),
        (Case("vm.edit", "/edit-vm/reused", [], {"spec.vcpus": "2"}, {}), False),
        (on_vms("vms.delete", "reused", "Delete", {"confirmation": "delete"}, {}), False),
    ],
    ids=kind_of,
)
def test_a_form_does_not_act_on_a_vm_that_took_the_name(
    page: Page, cluster: WebCluster, case: Case, is_upgrading: bool
) -> None:
    def refuse_new_field(route: Route) -> None:
        if "expect_uuid" in (route.request.post_data or ""):
            error = {"code": "failed_precondition", "message": "new", "field": "expect_uuid"}
            route.fulfill(status=400, json={"error": error})
        else:
            route.continue_()

    client = cluster.client
    create_vms(cluster, "reused", running=False)
    page.reload()  # The list could still show the previous case's VM of that name.
    expect(page.locator("h1")).to_have_text("Operations")
    if is_upgrading:
        page.route("**/VmService/*", refuse_new_field)
    form = open_case(page, case)
    client.rename_vm("reused", f"was-{case.kind.replace('.', '-')}")
    create_vms(cluster, "reused", running=False)
    before = state_of(cluster)["vm/reused"]
    form.locator("[data-confirm]").click()
    expect(form).to_contain_text("another VM")
    page.unroute("**/VmService/*")
    assert state_of(cluster)["vm/reused"] == before
    client.delete_vm("reused")
    client.wait_vm("reused", [WaitCondition.ABSENT])


def test_every_dialog_for_a_vm_or_volume_passes_its_uuid() -> None:
    screens = "".join(path.read_text() for path in (ROOT / "blixard/web/screens").rglob("*.js"))
    dialogs = re.findall(r'kind="((?:vm|volume|snapshot)\.[\w-]+)"\s+(\w+)', screens)
    assert {kind for kind, following in dialogs if following != "uuid"} == {"volume.create"}


@pytest.mark.long
def test_the_plan_of_an_interval_schedule_names_its_first_backups(page: Page) -> None:
    fields = {"spec.name": "new", "spec.selection": "vms", "spec.vms": "old"}
    case = Case("schedule.create", "/backups/schedules", ["Create schedule"], fields, {})
    form = open_case(page, case)
    expect(form).not_to_contain_text("At once")
    form.locator('[name="spec.timing"][value="every"]').check()
    expect(form).to_contain_text("At once for 1 VM, then in")


@pytest.mark.long
def test_a_refused_plan_can_be_checked_again(page: Page, cluster: WebCluster) -> None:
    cluster.client.set_quota("tight", Amounts(disk_mib=1))
    fields = {"name": "large", "tenant": "tight"}
    form = fill_case(page, Case("volume.create", "/volumes", ["Create volume"], fields, {}))
    expect(form.locator("[data-confirm]")).to_be_disabled()
    cluster.client.set_quota("tight", Amounts())
    form.get_by_role("button", name="Check again").click()
    expect(form.locator("[data-confirm]")).to_be_enabled()


@pytest.mark.long
def test_escape_asks_before_it_discards_a_new_token(page: Page) -> None:
    case = Case("token.create", "/access/tokens", ["Create token"], {"name": "kept"}, {})
    open_case(page, case).locator("[data-confirm]").click()
    expect(page.get_by_text("Copy the token now")).to_be_visible()
    page.evaluate("() => { window.confirm = (text) => !(window.asked = text); }")
    page.keyboard.press("Escape")
    assert "cannot be shown again" in page.evaluate("window.asked")
    expect(page.get_by_text("Copy the token now")).to_be_visible()
    page.get_by_role("button", name="Done").click()
    expect(page.get_by_text("Copy the token now")).to_have_count(0)
    page.reload()
