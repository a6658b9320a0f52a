"""Commands stay readable for members that run an older version."""

from __future__ import annotations

import msgspec

from blixard.model.replicated import commands as c
from blixard.model.vm import Autostart, VmSpec

NEWER = {"autostart", "autostart_order", "autostart_delay_seconds", "placement", "protect"}


def written_fields(spec: VmSpec) -> set[str]:
    """Return the fields of the spec that are written to the log."""
    body = c.ChangeVm(uuid="u", expect_revision=1, spec=spec)
    command = c.Command(level=8, at_ms=1, proposer="n1", body=body)
    data = c.encode(command)
    assert c.decode(data) == command
    return set(msgspec.msgpack.decode(data)["body"]["spec"])


def test_newer_spec_fields_are_written_only_when_set() -> None:
    assert not written_fields(VmSpec(name="web1", cdrom="tools:1")) & NEWER
    assert written_fields(VmSpec(name="web1", autostart=Autostart.NEVER)) & NEWER == {"autostart"}
