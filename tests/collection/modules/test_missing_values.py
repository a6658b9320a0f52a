"""An option without a value never silently permits, exposes or selects more."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import product
from typing import Any

import pytest

from ansible_collections.blixard.core.plugins.module_utils import _argspec, _policy, _token
from ansible_collections.blixard.core.plugins.module_utils._client import client_for
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.plugin_utils._deletions import DELETING_STATES
from ansible_collections.blixard.core.plugins.plugin_utils._missing_values import (
    WIDENING_OPTIONS,
    check_connection,
    check_missing_values,
)
from ansible_collections.blixard.core.tests.unit.values import options
from tests.collection.modules.conftest import SPECS, Task
from tests.support.programs.daemon import DaemonProcess

HARMLESS = {
    "BACKUP": "max_age from_node pool new_volume dest disk partition path labels all store node",
    "BACKUP_DRILL": "backup console_text command boot_timeout pool store node",
    "BACKUP_INFO": "backup disk partition path store node",
    "BACKUP_SCHEDULE": "vms every at weekdays time_zone paused labels all store node "
    "drill drill.every drill.console_text drill.command drill.boot_timeout",
    "BMC": "address username password system_uri agent port insecure cipher_suite power_off",
    "CLUSTER": "placement placement.strategy placement.memory_overcommit "
    "placement.cpu_overcommit placement.host_memory placement.free_disk "
    "placement.enforce images images.replicas images.predict images.unused_days "
    "images.versions images.streaming placement.balance_mode placement.balance_threshold "
    "placement.balance_moves_per_hour",
    "DELETED_VM": "new_name",
    "DEVICE_CLASS": "bus ids",
    "HA_INFO": "without",
    "IMAGE": "path controller_path node_path url url_username url_password url_headers "
    "metadata replicas pinned prefetched catalog",
    "IMAGE_EXPORT": "version",
    "MAINTENANCE_LOCK": "owner reason ttl",
    "MEMBER": "role",
    "NETWORK": "subnet mtu bridge trunk",
    "NODE": "reason admitted_vms",
    "NODE_INFO": "usage",
    "NOTIFICATION_TARGET": "smtp_host username password sender recipients url headers "
    "public_headers min_severity smtp_port smtp_security format routing_key",
    "OFFSITE_COPY": "store node every cluster_state paused",
    "UNUSED_DATA": "new_name vcpus memory firmware secure_boot tpm",
    "UNUSED_DATA_INFO": "node pool",
    "POOL_ACCEPT_EMPTY": "node",
    "POOL_IMPORT": "node",
    "POLICY": "text",
    "POOL": "path shared plain_directory driver ceph_monitors ceph_pool ceph_user ceph_key "
    "ceph_data_pool ceph_namespace ceph_secure",
    "RECOVERY_POINT_INFO": "node store_timeout",
    "ROLLING_STEP": "phase batch lock performed result request",
    "SECURITY_GROUP": "description ingress.description egress.description "
    "remove_ingress.description remove_egress.description",
    "TOKEN": "name session role delegated dest",
    "VM": "image vcpus memory disk nics nics.mac nics.address nics.forwards description "
    "nics.static_addresses nics.gateways "
    "labels hostname user dns_servers ssh_keys password packages user_data network_config "
    "boot_order cpu_model hardware_revision devices video dhcp_identifier "
    "allow_duplicate_addresses isolation allow_host_loopback dedicated_cpus "
    "firmware graphics max_vcpus max_memory disks disks.size cdrom os disk_bus "
    "nic_model clock tpm secure_boot hyperv drivers autostart autostart_order "
    "disks.pool "
    "disks.bus generation_id smbios_uuid smbios_serial secure_boot_2023 cloud_init_seed "
    "placement.prefer_apart placement.prefer_together protect.every "
    "autostart_delay protect quiesce_replicas quiesce_backups ha max_loss "
    "on_crash pool image_streaming stop_timeout wait_for wait_for_console node "
    "clone_of from_snapshot new_name new_tenant backups_from remove_labels",
    "VM_ADOPT": "name vcpus memory disk pool",
    "VM_COPY": "src content",
    "VM_EXEC": "argv shell stdin env",
    "VM_IMPORT": "root_disk vcpus memory disk",
    "VM_INFO": "usage",
    "VM_RECOVER": "name all from_node keep_disks tenant",
    "VM_SNAPSHOT": "snapshot keep description",
    "VOLUME": "size pool",
    "VMS": "selector",
}
"""The options whose absence keeps a value, selects a safe default, or is rejected by the module."""
SAFE_DEFAULTS = (
    "ignore_protection first_boot_only "
    "delete_disks space "
    "backup replicate "
    "agent all_vms at_once balance can_miss catalog cipher_suite concurrency data_lost deadline "
    "direction discard_disks disk_only every exec_timeout fail_fast format full host_address "
    "host_is_off include "
    "labels_from_backup new_identity "
    "include_inactive include_witness insecure keep_identity leader limit live moves "
    "lock_timeout quorum skip_if "
    "offline port power power_off prefer_apart prefer_together purge raise_platform regenerate "
    "replace retries return_vms running start state timeout transport unmovable verify version "
    "wait wait_for_move wait_timeout by_load detach min_severity smtp_port smtp_security type "
    "allow_unencrypted allow_unprotected accept findings scope plan_removal on_image_change "
    "end_wait release with_backups with_offsite inspect_host old_cluster_is_off"
)
"""The names of the options whose default neither grants access nor destroys data."""

OTHER_STATES = (
    "present verified restored disk_restored file_restored initialized undeleted armed disarmed "
    "cancelled active cordoned drained synchronized resolved paused resumed started stopped "
    "restarted running adopted completed firmware_restored acquired renewed released"
)
"""The states that delete nothing without a further option."""

REFUSED = {
    "DELETED_VM": "uuid",
    "DEVICE_CLASS": "addresses serials",
    "MAINTENANCE_LOCK": "nodes keep_nodes",
    "NETWORK": "tenant vlan gateway_deny",
    "NODE_HEALTH_INFO": "baseline",
    "OFFSITE_COPY": "lock_days",
    "POOL": "tenant",
    "SECURITY_GROUP": "egress ingress.protocol ingress.ports ingress.address ingress.label "
    "ingress.group egress.group "
    "purge_ingress purge_egress purge_allowed_addresses "
    "remove_ingress.protocol remove_ingress.ports remove_ingress.address remove_ingress.label "
    "remove_egress.protocol remove_egress.ports remove_egress.address remove_egress.label "
    "remove_ingress.group remove_egress.group "
    "egress.protocol egress.ports egress.address egress.label",
    "TOKEN": "tenants ttl",
    "VM": "security_groups purge_labels",
    "VM_RECOVER": "old_disk",
    "VM_RECREATE_DISK": "volume firmware_state",
    "VM_SNAPSHOT": "keep.prefix max_age",
    "VMS": "defaults.security_groups vms.security_groups defaults.purge_labels vms.purge_labels "
    "purge_except",
}


def optional_paths(spec: Mapping[str, Any], parent: str = "") -> Iterator[str]:
    for name, option in spec.items():
        if not option.get("required") and "default" not in option:
            yield parent + name
        yield from optional_paths(option.get("options", {}), f"{parent}{name}.")


def defaults(spec: Mapping[str, Any], parent: str = "") -> Iterator[tuple[str, object]]:
    for name, option in spec.items():
        if "default" in option:
            yield parent + name, option["default"]
        yield from defaults(option.get("options", {}), f"{parent}{name}.")


def arguments_with(spec: Mapping[str, Any], path: str, value: object) -> dict[str, Any]:
    name, _, rest = path.partition(".")
    option = spec[name]
    if not rest:
        return {name: value}
    inner = arguments_with(option["options"], rest, value)
    return {name: [inner] if option["type"] == "list" else inner}


@pytest.mark.parametrize("module", SPECS)
def test_every_optional_option_is_classified(module: str) -> None:
    paths = set(optional_paths(SPECS[module]["argument_spec"])) - set(_argspec.CONNECTION_ENV)
    if module == "VMS":  # these suboptions are the options of VM
        for path in paths:
            if (option := path.partition(".")[2]) and path not in WIDENING_OPTIONS[module]:
                assert option in HARMLESS["VM"].split() or option in {
                    "state",
                    "force",
                    "data_lost",
                    "allow_unprotected",
                    "first_boot_only",
                    "on_image_change",
                    "former_name",
                    "former_tenant",
                    "former_selector",
                }
        paths = {path for path in paths if "." not in path}
    assert paths - set(WIDENING_OPTIONS.get(module, ())) == set(HARMLESS.get(module, "").split()), (
        "add a new option to WIDENING_OPTIONS or to HARMLESS"
    )


@pytest.mark.parametrize("module", SPECS)
def test_every_default_is_classified(module: str) -> None:
    """An empty string, which templates often produce, selects the option's default."""
    classified = {*WIDENING_OPTIONS.get(module, ()), *_argspec.CONNECTION_ENV}
    names = {
        path.rpartition(".")[2]
        for path, default in defaults(SPECS[module]["argument_spec"])
        if path not in classified and (path, default) != ("force", False)
    }
    assert names <= set(SAFE_DEFAULTS.split()), "add it to WIDENING_OPTIONS or to SAFE_DEFAULTS"


@pytest.mark.parametrize("module", WIDENING_OPTIONS)
def test_null_is_refused_or_reported(module: str) -> None:
    def check(path: str, value: object) -> list[str]:
        arguments = arguments_with(SPECS[module]["argument_spec"], path, value)
        return [text.replace("[0]", "") for text in check_missing_values(SPECS[module], arguments)]

    refused = set()
    for path in WIDENING_OPTIONS[module]:
        assert check(path, "a") == check(path, 0) == []
        assert bool(check(path, [])) == (path == "tenants")
        if "purge_" in path or path in {"volume", "old_disk"}:
            for missing in ("", None):
                with pytest.raises(ApiError, match="has no value"):
                    check(path, missing)
            refused.add(path)
            continue
        (warning,) = check(path, "")
        assert warning.startswith(f"{path}: has no value")
        try:
            assert check(path, None) == [warning]
        except ApiError as error:
            refused.add(error.field.replace("[0]", ""))
    assert refused == set(REFUSED.get(module, "").split())


def test_a_rule_without_fields_is_refused() -> None:
    with pytest.raises(ApiError) as caught:
        check_missing_values(_argspec.SECURITY_GROUP, {"ingress": [{"protocol": "any"}, {}]})
    assert caught.value.field == "ingress[1]"


def test_a_deletion_ignores_missing_settings() -> None:
    assert check_missing_values(_argspec.NETWORK, {"state": "absent", "vlan": None}) == []


@pytest.mark.parametrize("module", SPECS)
def test_no_deleting_state_accepts_a_missing_tenant(module: str) -> None:
    spec = SPECS[module]["argument_spec"]
    states = set(spec.get("state", {}).get("choices", ()))
    assert states <= {*DELETING_STATES, *OTHER_STATES.split()}, "classify the new state"
    scope = {"tenant", "tenants", "uuid"}.intersection(optional_paths(spec))
    for state, option, missing in product(states & set(DELETING_STATES), scope, ("", None)):
        with pytest.raises(ApiError, match=f"{option}: has no value"):
            check_missing_values(SPECS[module], {"state": state, option: missing})


@pytest.mark.parametrize(
    ("module", "arguments", "field"),
    [
        ("VMS", {"purge": "yes", "defaults": {"tenant": None}}, "defaults.tenant"),
        ("VMS", {"purge": True, "defaults": None}, "defaults"),
        ("VMS", {"purge": True, "purge_except": ""}, "purge_except"),
        ("VMS", {"vms": [{"state": " Absent", "tenant": ""}]}, "vms[0].tenant"),
        ("VMS", {"defaults": {"state": "absent"}, "vms": [{"state": ""}]}, "vms.state"),
        ("BACKUP", {"state": "restored", "replace": True, "new_name": ""}, "new_name"),
        ("VM_SNAPSHOT", {"state": "pruned", "keep": {"last": 1, "within": ""}}, "keep.within"),
        ("TOKEN", {"state": "absent", "tenants": []}, "tenants"),
    ],
)
def test_a_missing_value_fails_a_deletion(
    module: str, arguments: dict[str, Any], field: str
) -> None:
    with pytest.raises(ApiError) as caught:
        check_missing_values(SPECS[module], arguments)
    assert caught.value.field == field


@pytest.mark.parametrize("missing", ["", None])
@pytest.mark.parametrize(("option", "variable"), _argspec.CONNECTION_ENV.items())
def test_every_connection_option_is_classified(
    option: str, variable: str, missing: str | None
) -> None:
    assert check_connection({}, {}, lambda _: True, True) == []
    assert check_connection({option: "a"}, {variable: missing}, lambda _: True, True) == []
    for given in (({option: missing}, {}), ({}, {variable: missing})):
        if "token" in given[0]:
            continue  # See the next test.
        assert len(check_connection(*given, lambda _: True, False)) == (option != "caller")
        assert len(check_connection(*given, lambda _: False, True)) == (option == "endpoint")
        if option not in {"caller", "ca_file"}:
            with pytest.raises(ApiError, match=f"does not fall back to {variable}"):
                check_connection(*given, lambda _: True, True)


@pytest.mark.parametrize(
    ("token", "has_variable"), [("", False), (None, False), (None, True), (" \n", True)]
)
def test_an_empty_token_never_means_no_token(token: str | None, has_variable: bool) -> None:
    with pytest.raises(ApiError, match="runs as an admin") as caught:
        check_connection({"token": token}, {}, lambda _: has_variable, False)
    assert caught.value.field == "token"


def test_the_environment_replaces_an_empty_token_except_in_a_deletion() -> None:
    assert len(check_connection({"token": ""}, {}, lambda _: True, False)) == 1
    with pytest.raises(ApiError, match="does not fall back to BLIXARD_TOKEN"):
        check_connection({"token": ""}, {}, lambda _: True, True)


def test_a_vm_of_a_set_inherits_a_missing_value() -> None:
    vms = [{"name": "a", "security_groups": None}]
    for defaults in ({"security_groups": ["web"]}, {"state": "absent"}):
        assert check_missing_values(_argspec.VMS, {"defaults": defaults, "vms": vms}) == []


def test_a_null_name_revokes_no_token(daemon: DaemonProcess, task: Task) -> None:
    task("token", name="bystander", role="viewer")
    params = options(_argspec.TOKEN, name="a", state="absent", endpoint=daemon.endpoint)
    with pytest.raises(ApiError, match="name: has no value"):
        _token.ensure(client_for(params), dict(params, name=None), False, True)
    assert task("token", name="bystander", state="absent")["changed"]


def test_a_null_text_does_not_empty_a_policy(daemon: DaemonProcess) -> None:
    params = options(_argspec.POLICY, name="a", text="a", endpoint=daemon.endpoint)
    with pytest.raises(ApiError, match="text: has no value"):
        _policy.ensure(client_for(params), dict(params, text=None), False)
