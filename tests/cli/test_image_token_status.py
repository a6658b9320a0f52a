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


async def test_import_uploads_a_local_file(run: Run, cluster: ApiNode, tmp_path: Path) -> None:
    path = tmp_path / "disk.raw"
    path.write_bytes(b"x" * 4096)
    digest = hashlib.sha256(b"x" * 4096).hexdigest()
    options = ("--name", "disk", "--version", "2", "--sha256", digest, "--metadata", "os=none")
    result = await run("image", "import", str(path), *options, "--format", "raw")
    assert result == (0, f"disk:2 is imported (4.0 KiB, sha256 {digest})\n", "")
    assert cluster.images["disk", "2"].metadata == {"os": "none"}
    again = await run("image", "import", str(path), *options)
    assert again.out.startswith("disk:2 already exists")


async def test_import_of_a_file_on_the_node(run: Run, cluster: ApiNode) -> None:
    path = cluster.node.import_dir / "x.raw"
    path.write_bytes(b"x" * 4096)
    result = await run("image", "import", "--on-node", str(path), "--name", "x", "--version", "1")
    assert result.out.startswith("x:1 is imported (4.0 KiB")
    assert cluster.calls[-1].request.path == str(path)


async def test_import_of_a_url_that_the_node_fetches(run: Run, cluster: ApiNode) -> None:
    cluster.answer("FetchVmImage", *replies.IMPORT_PROGRESS)
    url = "https://cloud.example/x.raw?sig=%2B"
    options = ("--name", "x", "--version", "1", "--sha256", "5e" * 32, "--format", "raw")
    result = await run("image", "import", url, *options, "--metadata", "os=none")
    assert result.out.startswith("x:1 is imported (4.0 KiB")
    call = cluster.calls[-1]
    assert call.method.name == "FetchVmImage"
    assert (call.request.url, call.request.sha256) == (url, "5e" * 32)
    assert (call.request.format, call.request.metadata) == ("raw", {"os": "none"})


async def test_export_writes_the_image_and_overwrites_only_with_force(
    run: Run, cluster: ApiNode, tmp_path: Path
) -> None:
    content = bytes(5000) + b"end"
    digest = hashlib.sha256(content).hexdigest()
    await cluster.add_image("disk", "1", content)
    path = tmp_path / "out.raw"
    result = await run("image", "export", "disk:1", str(path))
    assert result == (0, f"disk:1 is exported to {path} (4.9 KiB, sha256 {digest})\n", "")
    assert path.read_bytes() == content
    again = await run("image", "export", "disk:1", str(path))
    assert (again.code, again.out) == (1, "")
    assert "exists" in again.err
    assert (await run("image", "export", "disk:1", str(path), "--force")).code == 0
    newest = await run("image", "export", "disk", str(path), "--force")
    assert newest.out.startswith("disk:1 is exported to ")


async def test_delete_requires_a_version(run: Run) -> None:
    result = await run("image", "delete", "tiny-debian", "--yes")
    assert (result.code, "'tiny-debian' has no version" in result.err) == (2, True)


async def test_verify_reports_damaged_images(run: Run, cluster: ApiNode) -> None:
    for name in ("tiny-debian:1", "tiny-debian"):
        assert await run("image", "verify", name) == (0, "tiny-debian:1 is intact\n", "")
    for name in "ab":
        image = await cluster.add_image(name, "1", b"same" * 1024)
    cluster.node.images.path(image.sha256).unlink()
    result = await run("image", "verify", "--all")
    assert result.code == 1
    assert result.out == ("b:1 is damaged: its file is missing\ntiny-debian:1 is intact\n")
    assert "damaged images: 1 of 2" in result.err
    assert (await run("image", "verify", "--all", "--quiet")).out == "b:1\n"
    assert json.loads((await run("image", "verify", "a:1", "-o", "json")).out) == [
        {"image": "a:1", "problem": "its file is missing"}
    ]
    assert (await run("image", "verify")).code == 2
    assert (await run("image", "verify", "a:1", "--all")).code == 2


async def test_path_that_looks_like_a_url_is_read_as_a_file(run: Run) -> None:
    result = await run("image", "import", "./https://x", "--name", "x", "--version", "1")
    assert "No such file" in result.err


async def test_a_refused_path_is_not_blamed_on_the_socket(run: Run, cluster: ApiNode) -> None:
    cluster.scripted = [BlixardError(Code.PERMISSION_DENIED, "not a directory to import from")]
    result = await run("image", "import", "--on-node", "/etc/x", "--name", "x", "--version", "1")
    assert result == (4, "", "blixard: error: not a directory to import from\n")


async def test_import_requires_exactly_one_source(run: Run, tmp_path: Path) -> None:
    names = ("--name", "x", "--version", "1")
    assert (await run("image", "import", *names)).code == 2
    assert (await run("image", "import", "a", "--on-node", "/b", *names)).code == 2
    missing = await run("image", "import", str(tmp_path / "none"), *names)
    assert (missing.code, missing.out) == (1, "")
    assert "No such file" in missing.err


async def test_image_list_output(run: Run, cluster: ApiNode) -> None:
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


async def test_image_delete_requires_confirmation(run: Run, cluster: ApiNode) -> None:
    assert (await run("image", "delete", "tiny-debian:1")).code == 2
    assert (await run("image", "delete", "tiny-debian", "--yes")).code == 2
    result = await run("image", "delete", "tiny-debian:1", "--yes")
    assert (result.out, cluster.images) == ("tiny-debian:1 is deleted\n", {})


async def test_only_the_token_is_printed_on_standard_output(run: Run, cluster: ApiNode) -> None:
    result = await run("token", "create", "--name", "ci", "--role", "operator", "--ttl", "30d")
    presented = tokens.parse(result.out.strip())
    stored = cluster.node.state.tokens[presented.id]
    assert stored.expires_at_ms - stored.created_at_ms == 30 * 86_400_000
    assert presented.secret not in result.err
    for needed in (
        "BLIXARD_ENDPOINT=https://",
        "BLIXARD_TOKEN",
        "BLIXARD_CA_FILE",
        "/var/lib/blixard/ca.pem",
    ):
        assert needed in result.err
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
    result = await run("token", "revoke", token_id, "--yes")
    assert (result.out, active_tokens(cluster)) == (f"{token_id} (ci) is revoked\n", [])
    assert (await run("token", "list", "-q")).out == ""
    assert f" {token_id}  ci    viewer  revoked" in (await run("token", "list", "--all")).out


async def test_a_token_is_revoked_by_its_name(run: Run, cluster: ApiNode) -> None:
    for name in ("ci", "cd"):
        await run("token", "create", "--name", name, "--role", "viewer")
    assert (await run("token", "revoke", "ci", "--yes")).out.endswith(" (ci) is revoked\n")
    assert active_tokens(cluster) == ["cd"]
    result = await run("token", "revoke", "ci", "--yes")
    assert (result.code, result.err) == (
        1,
        "blixard: error: name: there is no active token named ci\n",
    )


async def test_token_create_reports_the_expiry(run: Run) -> None:
    for name, ttl, until in (("ci", ("--ttl", "90"), " until 20"), ("cd", (), ". To use it")):
        result = await run("token", "create", "--name", name, "--role", "viewer", *ttl)
        assert f"it grants the role viewer{until}" in result.err


async def test_status_output(run: Run, cluster: ApiNode) -> None:
    cluster.edit("GetClusterStatus", lambda reply: structs.replace(reply, ca_sha256="ab" * 32))
    cluster.answer("ListProblems", r.ListProblemsReply())  # this machine's disk may be nearly full
    result = await run("status")
    assert result.code == 0
    assert result.out == (
        f" cluster     {cluster.node.state.cluster_id}\n"
        " node        n1\n"
        f" version     {blixard.__version__}\n"
        " ready       yes\n"
        " vms         0 (0 running)\n"
        " images      1\n"
        " hypervisor  fake, fake (tcg)\n"
        f" ca sha256   {'ab' * 32}\n"
        " problems    none\n"
    )
    assert json.loads((await run("status", "-o", "json")).out)["cluster"]["leader"] == "n1"


async def test_a_daemon_that_is_not_ready_fails_the_status(run: Run, cluster: ApiNode) -> None:
    cluster.answer("HealthCheck", r.HealthCheckReply(healthy=False, message="replaying the log"))
    result = await run("status")
    assert result.code == 1
    assert " ready       no: replaying the log\n" in result.out


async def test_missing_daemon_exits_3_with_a_hint(run: Run, tmp_path: Path) -> None:
    result = await run("--endpoint", f"unix://{tmp_path}/none.sock", "status")
    assert (result.code, result.out) == (3, "")
    assert "hint: is blixardd running? systemctl status blixardd\n" in result.err


async def test_empty_variables_are_unset(
    run: Run, endpoint: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.client.address.DEFAULT_ENDPOINT", endpoint)
    for variable in ENVIRONMENT.values():
        monkeypatch.setenv(variable, "")
    assert (await run("status")).code == 0


async def test_untrusted_certificate_has_its_own_hint(
    run: Run, cluster: ApiNode, tmp_path: Path
) -> None:
    server = HttpServer(cluster)
    port = await server.listen_tls("127.0.0.1", 0, certificates().server_context())
    ca_file = tmp_path / "other.pem"
    ca_file.write_bytes(certificates("Other CA").ca)
    connection = ("--endpoint", f"https://127.0.0.1:{port}", "--token", "blx_x")
    result = await run(*connection, "--ca-file", str(ca_file), "status")
    await server.close(grace_seconds=0.0)
    assert (result.code, result.out) == (3, "")
    assert "hint: is BLIXARD_CA_FILE (--ca-file) this cluster's CA certificate?\n" in result.err


async def test_invalid_connection_settings_are_usage_errors(run: Run) -> None:
    for arguments, hint in (
        (("--endpoint", "http://demo1"), "hint: see blixard --help: --endpoint"),
        (("--endpoint", "https://demo1"), "blixard token create"),
        (("--endpoint", "https://demo1", "--token", "x", "--ca-file", "/none"), "--ca-file"),
    ):
        result = await run("status", *arguments)
        assert (result.code, result.out) == (2, "")
        assert hint in result.err


@pytest.mark.parametrize("argument", ["version", "--version"])
async def test_the_version_needs_no_daemon(run: Run, cluster: ApiNode, argument: str) -> None:
    result = await run(argument)
    assert result.out == f"blixard {blixard.__version__}\n"
    assert cluster.calls == []


async def test_a_certificate_that_cannot_be_used_is_a_usage_error(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("BLIXARD_CERT_FILE", "/none.pem")
    result = await run("--endpoint", "https://demo1", "status")
    assert (result.code, "cert_file: /none.pem: No such file" in result.err) == (2, True), (
        result.err
    )
