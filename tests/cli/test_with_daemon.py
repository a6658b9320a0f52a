"""Runs commands against a real daemon: checks of several names, exit codes and credentials."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from blixard.cli.main import main
from blixard.client.aio import AsyncClient
from blixard.client.blocking import Client
from blixard.model.placement import NodeState
from blixard.model.requests import ImageTransfer
from blixard.model.vm import Power, VmSpec
from tests.support.programs.daemon import DaemonProcess

Capture = pytest.CaptureFixture[str]


@pytest.fixture
def client(
    daemon: DaemonProcess, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Client]:
    """A client for a daemon with the images disk:1 and spare:1, and the stopped VM web1."""
    monkeypatch.setenv("BLIXARD_ENDPOINT", daemon.endpoint)
    monkeypatch.delenv("BLIXARD_TOKEN", raising=False)
    (tmp_path / "disk").write_bytes(b"boot" * 1024)
    with Client(daemon.endpoint) as client:
        for name in ("disk", "spare"):
            client.upload_image(tmp_path / "disk", name, "1")
        client.create_vm(VmSpec(name="web1", image="disk:1"), power=Power.STOPPED)
        yield client


def test_migrate_cordon_locate_and_old_disk_check_all_names_first(
    client: Client, capsys: Capture
) -> None:
    for line in (
        "vm migrate web1 typo",
        "node cordon n1 typo",
        "cluster locate n1=127.0.0.1 typo=127.0.0.1",
        "vm old-disk rm typo other --yes",
    ):
        assert main(line.split()) == 1, line
        output, errors = capsys.readouterr()
        assert (output, errors.count("error:"), "typo" in errors) == ("", 1, True), line
    assert not client.operations()
    assert client.nodes().nodes[0].state is NodeState.ACTIVE


def test_an_invalid_name_among_several_changes_nothing(client: Client, capsys: Capture) -> None:
    for line in (
        "vm start web1 Not_Valid",
        "vm rm web1 Not_Valid --yes",
        "vm failover web1 Not_Valid",
        "image rm spare:1 Not_Valid:1 --yes",
    ):
        assert main(line.split()) != 0, line
        output, errors = capsys.readouterr()
        assert (output, errors.count("error:"), "Not_Valid" in errors) == ("", 1, True), line
    assert client.vm("web1").power is Power.STOPPED
    assert len(client.images()) == 2


def test_an_unknown_name_does_not_stop_the_others(client: Client, capsys: Capture) -> None:
    def run(line: str) -> tuple[str, str]:
        assert main(line.split()) == 1, line
        output, errors = capsys.readouterr()
        assert "typo" in errors, line
        return output, errors

    # web1 has no replica, so its own error shows that the failover was attempted.
    _, errors = run("vm failover typo web1")
    assert errors.count("error:") == 2
    output, _ = run("vm start typo web1 -o json")
    assert [vm["spec"]["name"] for vm in json.loads(output)] == ["web1"]
    assert client.vm("web1").power is Power.RUNNING
    run("vm rm typo web1 --yes --force")
    assert not client.list_vms()
    run("image rm typo:1 spare:1 --yes")
    assert [image.name for image in client.images()] == ["disk"]


def test_an_image_in_use_does_not_stop_deleting_the_others(client: Client) -> None:
    assert main(["image", "delete", "disk:1", "spare:1", "--yes"]) == 1  # web1 uses disk:1
    assert [image.name for image in client.images()] == ["disk"]


@pytest.mark.usefixtures("client")
@pytest.mark.parametrize("problem", ["the disk is full", ""], ids=["failed", "timed out"])
def test_an_incomplete_image_transfer_exits_1(
    problem: str, monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    async def watch_transfers(*_: object, **_options: object) -> AsyncIterator[SimpleNamespace]:
        transfer = ImageTransfer(image="disk:1", node="n1", reason="pinned", problem=problem)
        yield SimpleNamespace(transfers=(transfer,))

    monkeypatch.setattr(AsyncClient, "watch_image_transfers", watch_transfers)
    assert main(["image", "pin", "disk:1", "n1", "--timeout", "1s"]) == 1
    assert f"cannot transfer disk:1 to n1: {problem}" in capsys.readouterr().err


@pytest.mark.usefixtures("client")
def test_doctor_uses_the_client_certificate(
    daemon: DaemonProcess, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    certificate, config = tmp_path / "client.pem", tmp_path / "blixard.toml"
    assert main(["cert", "create", str(certificate), "--name", "ci", "--role", "admin", "-q"]) == 0
    monkeypatch.setenv("BLIXARD_CERT_FILE", str(certificate))
    config.write_text(
        f'[node]\ndata_dir = "{tmp_path}"\n[vm]\nbackend = "fake"\nlibvirt_uri = "test:///default"\n'
    )
    connection = ["--endpoint", daemon.https_endpoint, "--ca-file", daemon.ca_file]
    main(["doctor", *connection, "--config", str(config), "--no-probe", "-o", "json"])
    output = capsys.readouterr()
    assert "doctor checks this machine" in output.err
    findings = json.loads(output.out)
    assert [finding["level"] for finding in findings if finding["check"] == "daemon"] == ["ok"]
