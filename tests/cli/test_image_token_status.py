"""``blixard image``, ``token``, ``status`` and ``version``."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path

import pytest
from msgspec import structs

import blixard
from blixard.client.address import ENVIRONMENT
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.image import Image, ImageFormat
from blixard.security import tokens
from blixard.transport.http.server import HttpServer
from tests.cli.conftest import Run
from tests.support import replies
from tests.support.api_node import ApiNode
from tests.support.security.certificates import certificates


async def test_import_of_a_file_here(run: Run, cluster: ApiNode, tmp_path: Path) -> None:
    path = tmp_path / "disk.raw"
    path.write_bytes(b"x" * 4096)
    digest = hashlib.sha256(b"x" * 4096).hexdigest()
    options = ("--name", "disk", "--version", "2", "--sha256", digest, "--metadata", "os=none")
    ran = await run("image", "import", str(path), *options, "--format", "raw")
    assert ran == (0, f"disk:2 is imported (4.0 KiB, sha256 {digest})\n", "")
    assert cluster.images["disk", "2"].metadata == {"os": "none"}
    again = await run("image", "import", str(path), *options)
    assert again.out.startswith("disk:2 was there already")


async def test_import_of_a_file_on_the_node(run: Run, cluster: ApiNode) -> None:
    path = cluster.node.import_dir / "x.raw"
    path.write_bytes(b"x" * 4096)
    ran = await run("image", "import", "--on-node", str(path), "--name", "x", "--version", "1")
    assert ran.out.startswith("x:1 is imported (4.0 KiB")
    assert cluster.calls[-1].request.path == str(path)


async def test_import_of_a_url_that_the_node_fetches(run: Run, cluster: ApiNode) -> None:
    cluster.answer("FetchVmImage", *replies.IMPORT_PROGRESS)
    url = "https://cloud.example/x.raw?sig=%2B"
    options = ("--name", "x", "--version", "1", "--sha256", "5e" * 32, "--format", "raw")
    ran = await run("image", "import", url, *options, "--metadata", "os=none")
    assert ran.out.startswith("x:1 is imported (4.0 KiB")
    call = cluster.calls[-1]
    assert call.method.name == "FetchVmImage"
    assert (call.request.url, call.request.sha256) == (url, "5e" * 32)
    assert (call.request.format, call.request.metadata) == ("raw", {"os": "none"})


async def test_export(run: Run, cluster: ApiNode, tmp_path: Path) -> None:
    content = bytes(5000) + b"end"
    digest = hashlib.sha256(content).hexdigest()
    await cluster.add_image("disk", "1", content)
    path = tmp_path / "out.raw"
    ran = await run("image", "export", "disk:1", str(path))
    assert ran == (0, f"disk:1 is in {path} (4.9 KiB, sha256 {digest})\n", "")
    assert path.read_bytes() == content
    again = await run("image", "export", "disk:1", str(path))
    assert (again.code, again.out) == (1, "")
    assert "exists" in again.err
    assert (await run("image", "export", "disk:1", str(path), "--force")).code == 0
    newest = await run("image", "export", "disk", str(path), "--force")
    assert newest.out.startswith("disk:1 is in ")


async def test_deleting_wants_the_version(run: Run) -> None:
    ran = await run("image", "delete", "tiny-debian", "--yes")
    assert (ran.code, "'tiny-debian' has no version" in ran.err) == (2, True)


async def test_verify_tells_what_is_damaged(run: Run, cluster: ApiNode) -> None:
    for name in ("tiny-debian:1", "tiny-debian"):
        assert await run("image", "verify", name) == (0, "tiny-debian:1 is intact\n", "")
    for name in "ab":
        image = await cluster.add_image(name, "1", b"same" * 1024)
    cluster.node.images.path(image.sha256).unlink()
    ran = await run("image", "verify", "--all")
    assert ran.code == 1
    assert ran.out == ("b:1 is damaged: its file is not there\ntiny-debian:1 is intact\n")
    assert "damaged images: 1 of 2" in ran.err
    assert (await run("image", "verify", "--all", "--quiet")).out == "b:1\n"
    assert json.loads((await run("image", "verify", "a:1", "-o", "json")).out) == [
        {"image": "a:1", "problem": "its file is not there"}
    ]
    assert (await run("image", "verify")).code == 2
    assert (await run("image", "verify", "a:1", "--all")).code == 2


async def test_a_file_that_looks_like_a_url_is_reached_by_its_path(run: Run) -> None:
    ran = await run("image", "import", "./https://x", "--name", "x", "--version", "1")
    assert "No such file" in ran.err


async def test_a_refused_path_is_not_blamed_on_the_socket(run: Run, cluster: ApiNode) -> None:
    cluster.scripted = [BlixardError(Code.PERMISSION_DENIED, "not a directory to import from")]
    ran = await run("image", "import", "--on-node", "/etc/x", "--name", "x", "--version", "1")
    assert ran == (4, "", "blixard: error: not a directory to import from\n")


async def test_import_wants_one_source(run: Run, tmp_path: Path) -> None:
    names = ("--name", "x", "--version", "1")
    assert (await run("image", "import", *names)).code == 2
    assert (await run("image", "import", "a", "--on-node", "/b", *names)).code == 2
    missing = await run("image", "import", str(tmp_path / "none"), *names)
    assert (missing.code, missing.out) == (1, "")
    assert "No such file" in missing.err


async def test_images_to_the_letter(run: Run, cluster: ApiNode) -> None:
    image = Image(
        name="tiny-debian",
        version="1",
        sha256="5e" * 32,
        format=ImageFormat.QCOW2,
        size_bytes=300 << 20,
        virtual_size_bytes=2 << 30,
        used_by=1,
    )
    cluster.answer("ListVmImages", r.ListVmImagesReply(images=(image,)))
    cluster.answer("GetVmImage", r.ImageReply(image=image))
    assert (await run("image", "list")).out == (
        " NAME         VERSION  FORMAT  SIZE       DISK     VMS  SHA256            STATE\n"
        " tiny-debian  1        qcow2   300.0 MiB  2.0 GiB  1    5e5e5e5e5e5e5e5e  ok\n"
    )
    assert (await run("image", "list", "--quiet")).out == "tiny-debian:1\n"
    shown = await run("image", "show", "tiny-debian:1", "-o", "json")
    assert json.loads(shown.out)["sha256"] == "5e" * 32


async def test_deleting_an_image(run: Run, cluster: ApiNode) -> None:
    assert (await run("image", "delete", "tiny-debian:1")).code == 2
    assert (await run("image", "delete", "tiny-debian", "--yes")).code == 2
    ran = await run("image", "delete", "tiny-debian:1", "--yes")
    assert (ran.out, cluster.images) == ("tiny-debian:1 is deleted\n", {})


async def test_a_token_alone_is_on_standard_output(run: Run, cluster: ApiNode) -> None:
    ran = await run("token", "create", "--name", "ci", "--role", "operator", "--ttl", "30d")
    presented = tokens.parse(ran.out.strip())
    stored = cluster.node.state.tokens[presented.id]
    assert stored.expires_at_ms - stored.created_at_ms == 30 * 86_400_000
    assert presented.secret not in ran.err
    for needed in (
        "BLIXARD_ENDPOINT=https://",
        "BLIXARD_TOKEN",
        "BLIXARD_CA_FILE",
        "/var/lib/blixard/ca.pem",
    ):
        assert needed in ran.err
    quiet = await run("token", "create", "--name", "cd", "--role", "viewer", "-q")
    assert quiet.err == ""
    as_json = await run("token", "create", "--name", "x", "--role", "viewer", "-o", "json")
    tokens.parse(json.loads(as_json.out)["token"])


def active_tokens(cluster: ApiNode) -> list[str]:
    return [token.name for token in cluster.node.state.tokens.values() if not token.revoked]


async def test_tokens_are_listed_and_revoked(run: Run, cluster: ApiNode) -> None:
    text = (await run("token", "create", "--name", "ci", "--role", "viewer")).out
    token_id = tokens.parse(text.strip()).id
    assert f" {token_id}  ci    viewer  active" in (await run("token", "list")).out
    ran = await run("token", "revoke", token_id, "--yes")
    assert (ran.out, active_tokens(cluster)) == (f"{token_id} (ci) is revoked\n", [])
    assert (await run("token", "list", "-q")).out == ""
    assert f" {token_id}  ci    viewer  revoked" in (await run("token", "list", "--all")).out


async def test_a_token_is_revoked_by_its_name(run: Run, cluster: ApiNode) -> None:
    for name in ("ci", "cd"):
        await run("token", "create", "--name", name, "--role", "viewer")
    assert (await run("token", "revoke", "ci", "--yes")).out.endswith(" (ci) is revoked\n")
    assert active_tokens(cluster) == ["cd"]
    ran = await run("token", "revoke", "ci", "--yes")
    assert (ran.code, ran.err) == (1, "blixard: error: name: no good token is called ci\n")


async def test_who_makes_a_token_is_told_how_long_it_is_good(run: Run) -> None:
    for name, ttl, until in (("ci", ("--ttl", "90"), " until 20"), ("cd", (), ". To use it")):
        ran = await run("token", "create", "--name", name, "--role", "viewer", *ttl)
        assert f"who has it is viewer{until}" in ran.err


async def test_status_to_the_letter(run: Run, cluster: ApiNode) -> None:
    cluster.edit("GetClusterStatus", lambda reply: structs.replace(reply, ca_sha256="ab" * 32))
    ran = await run("status")
    assert ran.code == 0
    assert ran.out == (
        f" cluster     {cluster.node.state.cluster_id}\n"
        " node        n1\n"
        f" version     {blixard.__version__}\n"
        " ready       yes\n"
        " vms         0 (0 running)\n"
        " images      1\n"
        " hypervisor  fake, fake (tcg)\n"
        f" ca sha256   {'ab' * 32}\n"
    )
    assert json.loads((await run("status", "-o", "json")).out)["cluster"]["leader"] == "n1"


async def test_a_daemon_that_is_not_ready_fails_the_status(run: Run, cluster: ApiNode) -> None:
    cluster.answer("HealthCheck", r.HealthCheckReply(healthy=False, message="replaying the log"))
    ran = await run("status")
    assert ran.code == 1
    assert " ready       no: replaying the log\n" in ran.out


async def test_a_daemon_that_is_not_there(run: Run, tmp_path: Path) -> None:
    ran = await run("--endpoint", f"unix://{tmp_path}/none.sock", "status")
    assert (ran.code, ran.out) == (3, "")
    assert "hint: is blixardd running? systemctl status blixardd\n" in ran.err


async def test_empty_variables_are_unset(
    run: Run, endpoint: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.client.address.DEFAULT_ENDPOINT", endpoint)
    for variable in ENVIRONMENT.values():
        monkeypatch.setenv(variable, "")
    assert (await run("status")).code == 0


async def test_another_clusters_certificate_is_told_apart_from_silence(
    run: Run, cluster: ApiNode, tmp_path: Path
) -> None:
    server = HttpServer(cluster)
    port = await server.listen_tls("127.0.0.1", 0, certificates().server_context())
    ca_file = tmp_path / "other.pem"
    ca_file.write_bytes(certificates("Other CA").ca)
    there = ("--endpoint", f"https://127.0.0.1:{port}", "--token", "blx_x")
    ran = await run(*there, "--ca-file", str(ca_file), "status")
    await server.close(grace_seconds=0.0)
    assert (ran.code, ran.out) == (3, "")
    assert "hint: is BLIXARD_CA_FILE (--ca-file) this cluster's CA certificate?\n" in ran.err


async def test_settings_that_cannot_be_used_are_usage_errors(run: Run) -> None:
    for arguments, hint in (
        (("--endpoint", "http://demo1"), "hint: see blixard --help: --endpoint"),
        (("--endpoint", "https://demo1"), "blixard token create"),
        (("--endpoint", "https://demo1", "--token", "x", "--ca-file", "/none"), "--ca-file"),
    ):
        ran = await run("status", *arguments)
        assert (ran.code, ran.out) == (2, "")
        assert hint in ran.err


@pytest.mark.parametrize("asked", ["version", "--version"])
async def test_the_version_needs_no_daemon(run: Run, cluster: ApiNode, asked: str) -> None:
    ran = await run(asked)
    assert ran.out == f"blixard {blixard.__version__}\n"
    assert cluster.calls == []


async def test_a_certificate_that_cannot_be_used_is_a_usage_error(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("BLIXARD_CERT_FILE", "/none.pem")
    ran = await run("--endpoint", "https://demo1", "status")
    assert (ran.code, "cert_file: /none.pem: No such file" in ran.err) == (2, True), ran.err
