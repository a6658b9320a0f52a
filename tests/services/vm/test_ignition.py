"""User-data for Ignition and Talos is delivered, and user-data that no guest reads is reported."""

from __future__ import annotations

import pytest

from blixard.cloud_init import other_formats, user_data
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError
from blixard.model.vm import WaitCondition
from tests.support.clusters.in_process_node import InProcessNode

IGNITION = '{"ignition": {"version": "3.4.0"}}'
BUTANE = "variant: fcos\nversion: 1.5.0\n"


async def delivered(node: InProcessNode, name: str) -> str:
    await node.wait(name, WaitCondition.DEFINED)
    return Layout(node.root).vm(node.vm(name).uuid).ignition.read_text()


async def test_only_ignition_gets_fw_cfg(node: InProcessNode) -> None:
    assert not (await node.apply("core", image="tiny", user_data=IGNITION)).warnings
    assert await delivered(node, "core") == IGNITION
    await node.apply("debian", image="tiny", user_data=f"#!/bin/sh\necho '{IGNITION}'")
    assert await delivered(node, "debian") == ""


async def test_butane_is_refused_unless_the_vm_already_has_it(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as earlier_version:
        earlier_version.setattr(other_formats, "is_butane", lambda text: False)
        await node.apply("old", image="tiny", user_data=BUTANE)
    reply = await node.apply("old", image="tiny", user_data=BUTANE)
    assert not reply.changed
    assert "butane --strict" in reply.warnings[0]
    for name, text in (("new", BUTANE), ("old", BUTANE + "passwd: {}\n")):
        with pytest.raises(BlixardError, match="butane --strict"):
            await node.apply(name, image="tiny", user_data=text)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("#cloud-config\n" + BUTANE, "Butane"),
        ('{"ignition": {}, "variant": "flatcar", "version": "1.0.0"}', "Butane"),
        ('{\n"ignition": {"version" 3}}', "line 2: invalid JSON"),
        ("ignition:\n  version: 3.4.0\n", "only JSON"),
        ("#cloud-config\nmachine: {}\nversion: v1alpha1\n", "Talos ignores"),
    ],
)
def test_ignored_configuration_is_reported(text: str, problem: str) -> None:
    (found,) = user_data.problems(text)
    assert problem in found
