"""A task changes single labels, rules and interfaces, and leaves the others unchanged."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import pytest

from ansible_collections.blixard.core.plugins.module_utils._argspec import (
    BACKUP_SCHEDULE,
    OFFSITE_COPY,
    SECURITY_GROUP,
)
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.plugin_utils._deletions import check_entry_removals
from ansible_collections.blixard.core.plugins.plugin_utils._empty_options import without_empty
from ansible_collections.blixard.core.plugins.plugin_utils._missing_values import (
    check_missing_values,
)
from tests.collection.modules.conftest import SMALL, Task

WRITERS = 12


def tcp(ports: object, **fields: str) -> list[dict[str, str]]:
    return [{"protocol": "tcp", "ports": str(ports), **fields}]


def change(task: Task, **options: Any) -> dict[str, Any]:
    """Run a task that check mode must predict, and that must be idempotent."""
    planned, done, again = (task(check=check, **options) for check in (True, False, False))
    assert (planned["changed"], done["changed"], again["changed"]) == (True, True, False)
    assert planned["diff"]["after"] == done["diff"]["after"]
    return done


def test_single_labels_are_added_and_removed(task: Task) -> None:
    vm = partial(task, "vm", name="db")
    change(vm, labels={"env": "prod", "trial": "1"}, purge_labels=False, **SMALL)
    edited = change(vm, labels={"owner": "dba"}, purge_labels=False, remove_labels=["trial"])
    assert edited["vm"]["spec"]["labels"] == {"env": "prod", "owner": "dba"}
    assert not vm(labels={}, purge_labels=False)["changed"]
    assert "both set and removed" in vm(fails=True, labels={"a": "1"}, remove_labels=["a"])["msg"]
    assert vm(fails=True, remove_labels=["*"])["msg"].startswith("remove_labels: ")
    assert change(vm, labels={"a": "1"})["vm"]["spec"]["labels"] == {"a": "1"}


def test_a_clone_has_only_the_labels_of_its_task(task: Task) -> None:
    task("vm", name="db", labels={"set": "db", "template": "1"}, **SMALL)
    created = task("vm", name="copy", clone_of="db", labels={"a": "1"}, purge_labels=False)
    assert created["vm"]["spec"]["labels"] == {"a": "1"}


def test_single_rules_are_added_and_removed(task: Task) -> None:
    group = partial(task, "security_group", name="edited")
    group(ingress=tcp("22,443", description="old"), egress=tcp(53), allowed_addresses=["10.0.0.1"])
    spec = change(
        group,
        ingress=tcp("https,9100"),
        purge_ingress=False,
        remove_ingress=tcp("ssh"),
        allowed_addresses=["10.0.0.2"],
        purge_allowed_addresses=False,
    )["group"]["spec"]
    rules = [(rule["ports"], rule.get("description", "")) for rule in spec["ingress"]]
    assert (rules, len(spec["egress"])) == ([("443", "old"), ("9100", "")], 1)
    spec = change(group, remove_allowed_addresses=["10.0.0.1"])["group"]["spec"]
    assert spec["allowed_addresses"] == ["10.0.0.2/32"]
    described = change(group, ingress=tcp(443, description="new"), purge_ingress=False)
    assert [rule.get("description") for rule in described["group"]["spec"]["ingress"]] == [
        "new",
        None,
    ]
    assert "remove_egress: without its last" in group(fails=True, remove_egress=tcp(53))["msg"]
    group(state="absent")


def test_concurrent_additions_all_survive(task: Task) -> None:
    def add(number: int) -> None:
        own = partial(task, caller=f"writer {number}")  # Each caller has its own connection.
        own("security_group", name="common", ingress=tcp(number + 1), purge_ingress=False)
        own("vm", name="db", labels={f"k{number}": "1"}, purge_labels=False)

    task("vm", name="db", **SMALL)
    with ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(add, range(WRITERS)))
    assert len(task("vm", name="db")["vm"]["spec"]["labels"]) == WRITERS
    assert len(task("security_group", name="common")["group"]["spec"]["ingress"]) == WRITERS
    task("security_group", name="common", state="absent")


def test_an_interface_keeps_its_addresses(task: Task) -> None:
    vm = partial(task, "vm", name="db")
    before = vm(nics=[{"network": "user"}, {"network": "nat"}], state="started", **SMALL)["vm"]
    assert change(vm, nics=[{"network": "nat"}])["vm"]["spec"]["nics"] == before["spec"]["nics"][1:]


def test_results_of_info_modules_are_valid_input(task: Task) -> None:
    task("security_group", name="read", ingress=[*tcp(22), {"group": "read"}, {"protocol": "any"}])
    spec = task("security_group_info", name="read")["groups"][0]["spec"]
    assert check_missing_values(SECURITY_GROUP, spec) == []
    assert not task("security_group", **spec)["changed"]
    task("security_group", name="read", state="absent")

    task("vm", name="db", disks=[{"volume": "read", "size": 4}], nics=[{"network": "nat"}], **SMALL)
    spec = task("vm_info", name="db")["vms"][0]["spec"]
    nested = {option: spec[option] for option in ("disks", "nics", "protect", "placement")}
    assert not task("vm", name="db", **nested)["changed"]
    task("vm", name="db", state="absent")
    task("volume", name="read", state="absent")


def test_adding_an_interface_warns_about_omitted_forwards(task: Task) -> None:
    vm = partial(task, "vm", name="db")
    forwarded = {"network": "nat", "forwards": [{"host_port": 2222, "guest_port": 22}]}
    vm(nics=[forwarded], **SMALL)
    assert "warnings" not in vm(nics=[forwarded, {"network": "user"}], check=True)
    (warning,) = vm(nics=[{"network": "nat"}, {"network": "user"}], check=True)["warnings"]
    assert "host port 2222 is no longer forwarded" in warning


def test_removing_a_rule_from_an_unknown_group_warns(task: Task) -> None:
    result = task("security_group", name="misspelt", remove_ingress=tcp(22), check=True)
    assert "check the name" in result["warnings"][0]


def test_removing_an_entry_never_deletes_the_resource() -> None:
    vm = {"state": "absent", "remove_labels": ["trial"]}
    for arguments in (vm, {"vms": [vm]}, {"state": "absent", "remove_ingress": tcp(22)}):
        with pytest.raises(ApiError, match="would delete the whole resource"):
            check_entry_removals(arguments)
    check_entry_removals({"defaults": {"remove_labels": ["trial"]}, "vms": [{"state": "absent"}]})


@pytest.mark.parametrize("module", [BACKUP_SCHEDULE, OFFSITE_COPY])
def test_retention_rules_without_values_remove_no_rule(module: dict[str, Any]) -> None:
    clean = partial(without_empty, module["argument_spec"])
    assert clean({"keep": {"daily": "", "last": None}}) == {}
    assert clean({"keep": {"daily": "", "last": 0}}) == {"keep": {"last": 0}}
    assert clean({"keep": {}}) == {"keep": {}}
