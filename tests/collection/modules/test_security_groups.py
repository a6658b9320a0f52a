"""blixard_security_group and blixard_security_group_info."""

from __future__ import annotations

from functools import partial

import pytest

from ansible_collections.blixard.core.plugins.module_utils._argspec import SECURITY_GROUP
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.plugin_utils._empty_options import without_empty
from ansible_collections.blixard.core.plugins.plugin_utils._missing_values import (
    check_missing_values,
)
from tests.collection.modules.conftest import Task

RULES = [{"protocol": "tcp", "ports": "22", "address": "10.0.0.1"}, {"label": "role=web"}]


def test_a_security_group_is_managed_idempotently(task: Task) -> None:
    group = partial(task, "security_group", name="db")
    planned = group(check=True, ingress=RULES, tenant="acme")
    created = group(ingress=RULES, tenant="acme")
    assert (planned["changed"], planned["diff"]) == (True, created["diff"])
    assert "protocol=tcp,ports=22,address=10.0.0.1/32" in created["diff"]["after"]
    assert not group(ingress=RULES)["changed"]
    assert not group()["changed"]
    changed = group(egress=RULES[:1])["group"]
    assert [len(changed["spec"][field]) for field in ("ingress", "egress")] == [2, 1]
    assert group(fails=True, ingress=[{"ports": "22"}])["msg"].startswith("ingress[0].ports: ")

    assert task("security_group_info", tenant="acme")["groups"] == [changed]
    assert task("security_group_info", name="other")["groups"] == []
    assert group(check=True, state="absent")["changed"]
    assert [group(state="absent")["changed"] for _ in range(2)] == [True, False]


def test_an_empty_variable_does_not_widen_a_rule(task: Task) -> None:
    arguments = {"name": "db", "ingress": [{"protocol": "tcp", "address": ""}]}
    assert without_empty(SECURITY_GROUP["argument_spec"], arguments) == arguments
    refused = task("security_group", fails=True, **arguments)
    assert refused["msg"].startswith("ingress[0].address: must not be empty")


def test_a_floating_address_and_its_rule_are_managed(task: Task) -> None:
    group = partial(task, "security_group", name="lb")
    rules = [{"protocol": "112", "group": "lb", "description": "keepalived"}, *RULES]
    created = group(ingress=rules, allowed_addresses=["10.0.0.9"])
    assert 'protocol=vrrp,group=lb,description="keepalived"' in created["diff"]["after"]
    assert "role=web" in str(created["warnings"])
    assert not group(ingress=rules[::-1])["changed"]
    assert [group(allowed_addresses=[])["changed"] for _ in range(2)] == [True, False]


def test_a_description_alone_is_no_rule() -> None:
    with pytest.raises(ApiError, match="would allow everything"):
        check_missing_values(SECURITY_GROUP, {"ingress": [{"description": "SSH"}]})
