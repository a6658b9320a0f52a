"""Damage found by a scrub appears in the state and in metrics until the image is imported again."""

from __future__ import annotations

import hashlib
import os
from pathlib import Path

import msgspec
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from tests.services.conftest import CONTENT
from tests.support.clusters.in_process_node import InProcessNode

SHA = hashlib.sha256(CONTENT).hexdigest()


def damaged_on(node: InProcessNode) -> tuple[str, ...]:
    return node.state.images["tiny:1"].damaged_on


def gauge(node: InProcessNode) -> float | None:
    node.runtime._update_gauges()
    return node.node.metrics.registry.get_sample_value("blixard_images_damaged")


async def restart(node: InProcessNode) -> None:
    await node.stop()
    await node.start()


async def test_damage_is_found_reported_persisted_and_repaired(node: InProcessNode) -> None:
    before = node.state.images["tiny:1"]
    path = node.images.path(SHA)
    path.chmod(0o644)
    path.write_bytes(CONTENT[:-1] + b"?")
    os.utime(path, (1, 1))
    await restart(node)
    await node.until(lambda: damaged_on(node) == ("n1",))
    assert gauge(node) == 1
    read = node.node.metrics.registry.get_sample_value("blixard_image_scrub_bytes_total")
    assert read == len(CONTENT)
    await restart(node)
    assert damaged_on(node) == ("n1",), "the report survives a restart"
    assert (await node.upload(CONTENT, sha256=SHA)).changed
    assert (damaged_on(node), gauge(node)) == ((), 0)
    assert node.state.images["tiny:1"] == before
    assert b"damaged" not in msgspec.msgpack.encode(before), "a repaired image has no damage field"


async def test_missing_file_is_reported_as_damaged(node: InProcessNode) -> None:
    node.images.path(SHA).unlink()
    await restart(node)
    await node.until(lambda: damaged_on(node) == ("n1",))
    assert (await node.upload(CONTENT, sha256=SHA)).changed
    assert damaged_on(node) == ()


async def test_damage_marker_of_an_older_version_is_reported(node: InProcessNode) -> None:
    (node.root / "images" / "damaged" / SHA).touch()
    await restart(node)
    await node.until(lambda: damaged_on(node) == ("n1",))


async def test_damage_is_shown_for_every_alias(node: InProcessNode) -> None:
    alias = r.ApplyVmImageRequest(name="alias", version="7", sha256=SHA)
    await node.call("VmImageService/ApplyVmImage", alias)
    health = node.runtime.node_ctx.image_ports.health
    assert await health.report(SHA, damaged=True)
    assert not await health.report(SHA, damaged=True), "a repeated report changes nothing"
    assert node.state.images["alias:7"].damaged_on == damaged_on(node) == ("n1",)
    assert await health.report(SHA, damaged=False)
    assert not await health.report("0" * 64, damaged=True), "no image has this hash"


async def test_node_can_report_only_its_own_replica(node: InProcessNode) -> None:
    other = await node.node.propose(c.ReportImage(sha256=SHA, node="n2", damaged=True))
    assert other.code is Code.PERMISSION_DENIED
    none = await node.node.propose(c.ReportImage(sha256="0" * 64, node="n1", damaged=True))
    assert (none.code, none.field) == (Code.NOT_FOUND, "sha256")
    assert damaged_on(node) == ()


async def test_scrubbing_can_be_switched_off(tmp_path: Path) -> None:
    node = InProcessNode(tmp_path)
    node.settings = replace(
        node.settings, images=replace(node.settings.images, scrub_interval_hours=0)
    )
    await node.start()
    await node.upload(CONTENT)
    path = node.images.path(SHA)
    path.chmod(0o644)
    path.write_bytes(CONTENT[:-1] + b"?")
    os.utime(path, (1, 1))
    await restart(node)
    (node.root / "images" / "damaged" / SHA).touch()
    await node.runtime.node_ctx.image_ports.health.report_all()
    assert damaged_on(node) == ("n1",), "known damage is still reported"
    assert node.node.metrics.registry.get_sample_value("blixard_image_scrub_bytes_total") == 0
    await node.stop()
