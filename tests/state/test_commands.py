"""Each command has its row in the table."""

from __future__ import annotations

import typing

from blixard.model import command as c
from blixard.state.cluster import ClusterState
from blixard.state.commands import COMMANDS
from blixard.state.feature_levels import level_blocker


def test_each_command_has_its_row() -> None:
    assert set(COMMANDS) == set(typing.get_args(c.Body))


def test_what_is_said_of_a_command_is_in_it() -> None:
    for body, row in COMMANDS.items():
        if isinstance(row.audit_resource, str) and "{" in row.audit_resource:
            first = row.audit_resource.partition("{0.")[2].partition("}")[0].partition(".")[0]
            assert first in body.__struct_fields__, body


def test_what_older_members_lack_is_said() -> None:
    old = ClusterState(level=c.MEMBERS_LEVEL)
    assert level_blocker(old, COMMANDS[c.PutQuota].level) == (
        "not all members know of tenants, quotas and policies: install this version on each of "
        "them first"
    )
    assert not level_blocker(old, COMMANDS[c.CreateVm].level)
