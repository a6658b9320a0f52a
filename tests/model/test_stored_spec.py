"""Commands that members of an older version read."""

from __future__ import annotations

import msgspec

from blixard.model import command as c
from blixard.model.vm import Autostart, VmSpec

NEWER = {"autostart", "autostart_order", "autostart_delay_seconds", "placement", "protect"}


def written(spec: VmSpec) -> set[str]:
    """The fields of the spec in the log."""
    body = c.ChangeVm(uuid="u", expect_revision=1, spec=spec)
    command = c.Command(level=8, at_ms=1, proposer="n1", body=body)
    data = c.encode(command)
    assert c.decode(data) == command
    return set(msgspec.msgpack.decode(data)["body"]["spec"])


def test_a_command_that_says_nothing_newer_is_as_before() -> None:
    assert not written(VmSpec(name="web1", cdrom="tools:1")) & NEWER
    assert written(VmSpec(name="web1", autostart=Autostart.NEVER)) & NEWER == {"autostart"}
