"""The table that describes each command."""

from __future__ import annotations

import typing

from blixard.model.replicated import commands as c
from blixard.state.commands import COMMANDS


def test_every_command_has_a_row() -> None:
    assert set(COMMANDS) == set(typing.get_args(c.Body))


def test_audit_resource_templates_name_existing_fields() -> None:
    for body, row in COMMANDS.items():
        if isinstance(row.audit_resource, str) and "{" in row.audit_resource:
            first = row.audit_resource.partition("{0.")[2].partition("}")[0].partition(".")[0]
            assert first in body.__struct_fields__, body
