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


def test_an_unknown_name_among_several_changes_nothing(client: Client, capsys: Capture) -> None:
    for line in (
        "vm start web1 typo",
        "vm rm web1 typo --yes",
        "vm failover web1 typo",
        "vm migrate web1 typo",
        "image rm spare:1 typo:1 --yes",
        "node cordon n1 typo",
        "cluster locate n1=127.0.0.1 typo=127.0.0.1",
        "vm old-disk rm typo other --yes",
    ):
        assert main(line.split()) == 1, line
        output, errors = capsys.readouterr()
        assert (output, errors.count("error:"), "typo" in errors) == ("", 1, True), line
    assert client.vm("web1").power is Power.STOPPED
    assert len(client.images()) == 2
    assert client.nodes().nodes[0].state is NodeState.ACTIVE

    assert main(["vm", "start", "web1", "typo", "-o", "json"]) == 1
    assert json.loads(capsys.readouterr().out) == []


def test_a_failure_after_the_check_does_not_stop_the_others(client: Client) -> None:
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
    findings = json.loads(capsys.readouterr().out)
    assert [finding["level"] for finding in findings if finding["check"] == "daemon"] == ["ok"]
