"""Pulls from the image catalogue, with a local HTTPS server in place of the vendors."""

from __future__ import annotations

import asyncio
import hashlib
import re
from collections.abc import AsyncIterator, Iterator
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from msgspec.structs import replace

from blixard.config import image_catalog
from blixard.config.image_catalog import BUILT_IN
from blixard.config.keys import KEYS, validation_error
from blixard.images.remote.fetch import Downloader
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.vm import VmSpec
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.images.vendor import Vendor, vendor_server
from tests.support.security.certificates import certificates

APPLY = "VmImageService/ApplyVmImage"
FETCH = "VmImageService/FetchVmImage"
ACME: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("acme",)}
_BSD_LINES = "# {name}: 4096 bytes\nSHA256 ({name}) = {sha256}\n"
CHECKSUM_FILES = {
    "alma": "{other}  AlmaLinux-9-OpenNebula-latest.x86_64.qcow2\n{sha256}  {name}\n",
    "debian": "{other}{other}  debian-13-nocloud-amd64.qcow2\n{sha512}  {name}\n",
    "fedora": (
        "-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA256\n\n"
        "SHA256 (Fedora-Cloud-Base-UEFI-UKI-44-1.7.x86_64.qcow2) = {other}\n"
        f"{_BSD_LINES}-----BEGIN PGP SIGNATURE-----\n\n{'iQIz' * 16}\n=AbCd\n"
        "-----END PGP SIGNATURE-----\n"
    ),
    "rocky": _BSD_LINES,
    "ubuntu": "{sha256} *{name}\n{other} *ubuntu-24.04-server-cloudimg-arm64.img\n",
}
"""The format of each vendor's checksum file."""


@pytest.fixture
def vendor() -> Iterator[Vendor]:
    with vendor_server(certificates().server_context()) as server:
        server.publish("first")
        yield server


@pytest.fixture
async def node(
    tmp_path: Path, vendor: Vendor, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[InProcessNode]:
    """A node whose catalogue has `os:1` and the built-in entries, all on the local server."""
    trusting = partial(Downloader, tls=certificates().client_context())
    monkeypatch.setattr("blixard.daemon.images.setup.Downloader", trusting)
    mirrored = [
        re.sub(r"https://[^/]+", vendor.origin, f"{entry.reference} {entry.url} {entry.checksum}")
        for entry in BUILT_IN
    ]
    signed = f"signed:1 {vendor.origin}/a?key=secret {vendor.origin}/SUMS?key=secret"
    node = InProcessNode(tmp_path)
    images = replace(node.settings.images, catalog=(vendor.entry("os:1"), signed, *mirrored))
    node.settings = replace(node.settings, images=images)
    await node.start()
    yield node
    await node.stop()


async def pull(node: InProcessNode, caller: dict[str, Any] | None = None, **fields: Any) -> Any:
    fields = {"name": "os", "version": "1", "from_catalog": True} | fields
    items = node.stream(FETCH, r.FetchVmImageRequest(**fields), **(caller or {}))
    return [item async for item in items][-1]


async def refusal(call: Any) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call
    return caught.value


async def test_each_vendors_checksum_file_is_read(node: InProcessNode, vendor: Vendor) -> None:
    assert {entry.name for entry in BUILT_IN} == set(CHECKSUM_FILES)
    for entry in BUILT_IN:
        disk = entry.reference.encode().ljust(4096, b"\0")
        sums = {kind: hashlib.new(kind, disk).hexdigest() for kind in ("sha256", "sha512")}
        text = CHECKSUM_FILES[entry.name].format(name=Path(entry.url).name, other="0" * 64, **sums)
        vendor.files[urlsplit(entry.url).path] = disk
        vendor.files[urlsplit(entry.checksum).path] = text.encode()
        image = (await pull(node, name=entry.name, version=entry.version)).image
        assert (image.sha256, image.tenant) == (sums["sha256"], "shared")
        assert image.metadata == entry.metadata != {}


def test_another_file_under_a_built_in_name_has_no_requirements() -> None:
    url = "https://example.com/AlmaLinux-10-GenericCloud-latest.x86_64_v2.qcow2"
    catalog = image_catalog.build_catalog([f"alma:10 {url} {'0' * 64}"], built_in=True)
    assert catalog["alma:10"].metadata == {}


async def test_concurrent_pulls_download_once(
    node: InProcessNode, vendor: Vendor, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.services.images.catalog.HEARTBEAT_SECONDS", 0.001)
    results = await asyncio.gather(*(pull(node) for _ in range(4)))
    assert sorted(result.changed for result in results) == [False, False, False, True]
    assert vendor.requests == ["/SHA512SUMS", "/disk.raw"]


async def test_only_a_refresh_imports_a_new_file(node: InProcessNode, vendor: Vendor) -> None:
    first = (await pull(node)).image
    assert not (await pull(node, refresh=True)).changed
    for text in ("second", "third"):
        sha256 = vendor.publish(text)
        vendor.requests.clear()
        assert ((await pull(node)).image.sha256, vendor.requests) == (first.sha256, [])
        caller = {"request_id": node.new_id()}
        new = (await pull(node, caller, refresh=True)).image
        assert new.sha256 == sha256
        assert re.fullmatch(r"1-20[0-9]{6}(\.2)?", new.version)
        assert (await pull(node, caller, refresh=True)).changed, "a retry gets the same result"
        again = await pull(node, refresh=True)
        assert (again.changed, again.image.version) == (False, new.version)
    assert len(node.state.images) == 3


async def test_a_file_that_differs_from_its_checksum_is_rejected(
    node: InProcessNode, vendor: Vendor
) -> None:
    vendor.files["/disk.raw"] = bytes(4096)
    assert "cannot pull os:1 from the image catalogue" in (await refusal(pull(node))).message
    assert not node.state.images
    vendor.publish("first")
    assert (await pull(node)).changed


async def test_a_tenant_uses_a_pulled_image_but_cannot_pull(
    node: InProcessNode, vendor: Vendor
) -> None:
    assert (await refusal(pull(node, ACME))).code is Code.PERMISSION_DENIED
    assert (await refusal(pull(node, ACME, tenant="acme"))).field == "tenant"
    assert (await refusal(create_vm(node))).reason == Reason.IMAGE_NOT_PULLED
    error = await refusal(create_vm(node, **ACME))
    assert not error.reason and "ask an administrator" in error.message
    assert vendor.requests == []
    await pull(node, {"role": Role.OPERATOR})
    assert (await create_vm(node, **ACME)).vm.image == "os:1"


async def create_vm(node: InProcessNode, **caller: Any) -> Any:
    request = r.CreateVmRequest(spec=VmSpec(name="web1", image="os:1"))
    return await node.call("VmService/CreateVm", request, **caller)


async def test_catalogue_names_are_reserved_for_shared(node: InProcessNode, vendor: Vendor) -> None:
    url = f"{vendor.origin}/disk.raw"
    for caller in (ACME, {}):
        error = await refusal(pull(node, caller, from_catalog=False, url=url))
        assert "os:1 is reserved for the image catalogue" in error.message
    assert vendor.requests == []
    assert "reserved" in (await refusal(node.upload(b"own" * 200, name="os"))).message
    image = (await pull(node, from_catalog=False, url=url, tenant="shared")).image
    transfer = r.ApplyVmImageRequest(name="os", version="1", sha256=image.sha256, tenant="acme")
    assert "reserved" in (await refusal(node.call(APPLY, transfer))).message


async def test_image_that_is_older_than_the_entry_serves_only_its_tenant(
    node: InProcessNode, vendor: Vendor, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.delitem(node.runtime.node_ctx.image_ports.catalog, "os:1")
        image = (await pull(node, ACME, from_catalog=False, url=f"{vendor.origin}/disk.raw")).image
    assert "an image of tenant acme" in (await refusal(pull(node))).message
    assert "belongs to tenant acme" in (await refusal(create_vm(node))).message
    assert (await create_vm(node, **ACME)).vm.image == "os:1"
    unchanged = r.ApplyVmImageRequest(name="os", version="1", sha256=image.sha256)
    assert not (await node.call(APPLY, unchanged, **ACME)).changed
    problems = (await node.call("ProblemService/ListProblems", r.ListProblemsRequest())).problems
    assert [p.subject for p in problems if p.kind == "catalog_name_taken"] == ["image/os:1"]
    assert (await pull(node, refresh=True)).image.tenant == "shared"
    await pull(node, from_catalog=False, url=f"{vendor.origin}/disk.raw", tenant="shared")
    assert (await pull(node)).image.tenant == "shared"


async def test_invalid_pulls_and_the_listing(node: InProcessNode, vendor: Vendor) -> None:
    assert "has no os:2 (entries: os:1" in (await refusal(pull(node, version="2"))).message
    assert (await refusal(pull(node, url=vendor.origin))).field == "url"
    assert (await refusal(pull(node, from_catalog=False, refresh=True))).field == "refresh"
    listed = await node.call("VmImageService/ListImageCatalog", r.ListImageCatalogRequest(), **ACME)
    assert "signed" in str(listed) and "secret" not in str(listed)


def test_settings_replace_or_remove_built_in_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(image_catalog, "BUILT_IN", BUILT_IN)
    mirror = f"debian:13  http://mirror/d.qcow2 {'a' * 64}"
    assert validation_error(KEYS["images.catalog"], [mirror]) is None
    catalog = image_catalog.build_catalog([mirror], built_in=True)
    assert (len(catalog), catalog["debian:13"].url) == (len(BUILT_IN), "http://mirror/d.qcow2")
    assert image_catalog.build_catalog([], built_in=False) == {}


@pytest.mark.parametrize(
    "entry",
    [
        "os:1 https://mirror/a",
        "os https://mirror/a https://mirror/SUMS",
        "os:1 https://mirror/a http://mirror/SUMS",
        "os:1 https://mirror/a SHA256SUMS",
        "os:1 sftp://user@mirror/a https://mirror/SUMS",
        "os:1 https://user:password@mirror/a https://mirror/SUMS",
    ],
)
def test_invalid_entries_are_rejected(entry: str) -> None:
    assert "NAME:VERSION URL CHECKSUM" in str(validation_error(KEYS["images.catalog"], [entry]))
