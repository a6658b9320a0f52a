"""Runs each fault of `python -m tests.system.faults`, and tests the command itself."""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from blixard.model.errors import BlixardError, Code
from tests.support.waiting import TimedOut
from tests.system.faults import __main__ as command
from tests.system.faults import (
    dual_transport,
    image_peers,
    shared_environment,
    volumes,
)
from tests.system.faults.catalogue import FAULTS, TRANSPORTS, select_faults, summary
from tests.system.faults.environment import CheckFailed, Unable, daemon_environment, require

COSTLY = {
    *("half-open-handshakes", "renewed-certificates", "expired-certificate"),
    *("stream-cut", "upload-cut", "local-call-cut", "snapshot-cut", "loss", "reordering"),
    *("writes-cut", "black-hole", "restarted-leader", "replayed-ticket", "expired-ticket"),
    *("qcow2-tables", "endless-download", "stopped-daemon", "daemon-clock-jumps"),
    *("full-disk-create", "full-disk-snapshot", "full-disk-volume", "volume-lost"),
    *("qemu-killed", "overlay-deleted", "virsh-destroy", "virsh-undefine", "virsh-edit"),
    *("libvirtd-stopped", "libvirtd-hung", "snapshot-removed"),
    *("concurrent-replica-drops", "drop-races-prefetch", "drop-races-import"),
    *("peer-stalls", "peer-vanishes", "peer-lies", "peer-is-slow"),
    *("every-node-killed", "receiver-full", "clocks-jump"),
}
"""The faults that run only with --long. A similar fault runs by default."""


@pytest.fixture(scope="module", autouse=True)
def _close_shared_daemons() -> Iterator[None]:
    yield
    dual_transport.close()
    shared_environment.close()


@pytest.fixture(autouse=True)
def _fewer_instants(monkeypatch: pytest.MonkeyPatch, pytestconfig: pytest.Config) -> None:
    """Halve the kill instants unless --long is given, because each costs three restarts."""
    if not pytestconfig.getoption("--long"):
        monkeypatch.setattr(volumes, "INSTANTS", volumes.INSTANTS // 2)


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.long] * (name in COSTLY)) for name in FAULTS]
)
def test_fault(name: str) -> None:
    if os.geteuid() != 0:
        pytest.skip("mounting and making devices needs root")
    if FAULTS[name] in image_peers.FAULTS:
        dual_transport.close()  # no later fault needs the cluster, and its idle daemons use CPU
    try:
        assert FAULTS[name]()
    except Unable as error:
        pytest.skip(str(error))


def test_every_fault_has_a_description() -> None:
    assert all(summary(name) for name in FAULTS)


def test_names_select_faults_and_groups() -> None:
    assert select_faults(["transports", "wrong-role"]) == [*TRANSPORTS, "wrong-role"]
    assert select_faults([]) == list(FAULTS)


def test_command_reports_passed_skipped_and_failed_faults(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def bad() -> str:
        raise CheckFailed("something stayed")

    def impossible() -> str:
        raise Unable("no libvirt")

    for name, fault in (("good", lambda: "refused"), ("bad", bad), ("none", impossible)):
        monkeypatch.setitem(FAULTS, name, fault)
    assert command.main(["good", "none"]) == 0
    assert command.main(["bad", "good"]) == 1
    lines = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert [line[:2] for line in lines] == [
        ["ok", "good"],
        ["--", "none"],
        ["FAIL", "bad"],
        ["ok", "good"],
    ]
    with pytest.raises(SystemExit):
        command.main(["no-such-fault"])


@pytest.mark.slow
def test_environment_detects_changes_and_wrong_responses(monkeypatch: pytest.MonkeyPatch) -> None:
    with daemon_environment() as env:
        stray = env.daemon.data_dir / "images" / "sha256" / "left-over"
        monkeypatch.setenv("BLIXARD_TEST_TIMEOUT_SCALE", "0.001")
        with pytest.raises(TimedOut, match="left-over"), env.expect_unchanged():
            stray.write_text("half-made")
        stray.unlink()
        with pytest.raises(CheckFailed, match="accepted"):
            env.expect_error(lambda: None, Code.INVALID_ARGUMENT)
        with pytest.raises(CheckFailed, match="wanted not_found"):
            env.expect_error(lambda: env.client.vm(""), Code.NOT_FOUND)
        with pytest.raises(BlixardError):
            env.client.vm("no-such-vm")


def test_require_raises_with_its_message() -> None:
    require(True, "unused")
    with pytest.raises(CheckFailed, match="the message"):
        require(False, "the message")
