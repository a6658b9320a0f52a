"""The table that describes each command."""

from __future__ import annotations

import typing

from blixard.model.replicated import commands as c
from blixard.state.cluster import ClusterState
from blixard.state.commands import COMMANDS
from blixard.state.feature_levels import level_blocker


def test_every_command_has_a_row() -> None:
    assert set(COMMANDS) == set(typing.get_args(c.Body))


def test_audit_resource_templates_name_existing_fields() -> None:
    for body, row in COMMANDS.items():
        if isinstance(row.audit_resource, str) and "{" in row.audit_resource:
            first = row.audit_resource.partition("{0.")[2].partition("}")[0].partition(".")[0]
            assert first in body.__struct_fields__, body


def test_level_blocker_names_the_missing_feature() -> None:
    old = ClusterState(level=c.MEMBERS_LEVEL)
    assert level_blocker(old, COMMANDS[c.PutQuota].level) == (
        "not all nodes support tenants, quotas and policies: install this version on each "
        "node first"
    )
    assert not level_blocker(old, COMMANDS[c.CreateVm].level)
