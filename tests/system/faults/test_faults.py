"""Each fault of the command `python -m tests.system.faults`, and the command itself."""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from blixard.model.errors import BlixardError, Code
from tests.system.faults import __main__ as command
from tests.system.faults import dual_transport, image_peers, shared_environment, volumes
from tests.system.faults import environment as place_module
from tests.system.faults.catalogue import FAULTS, TRANSPORTS, chosen, summary
from tests.system.faults.environment import Harm, Unable, place, require

COSTLY = {
    *("half-open-handshakes", "renewed-certificates", "expired-certificate"),
    *("stream-cut", "local-call-cut", "snapshot-cut", "loss", "reordering"),
}
"""Each keeps a cluster under load for long, and has a neighbour of its kind in every run."""


@pytest.fixture(scope="module", autouse=True)
def _what_is_shared_ends() -> Iterator[None]:
    yield
    dual_transport.close()
    shared_environment.close()


@pytest.fixture(autouse=True)
def _fewer_instants(monkeypatch: pytest.MonkeyPatch, pytestconfig: pytest.Config) -> None:
    """Three restarts for each instant: half of them show as much, but for a long run."""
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
        dual_transport.close()  # the last that needs it has run, and three idle daemons cost time
    try:
        assert FAULTS[name]()
    except Unable as error:
        pytest.skip(str(error))


def test_every_fault_says_what_it_is() -> None:
    assert all(summary(name) for name in FAULTS)


def test_names_choose_faults_and_groups() -> None:
    assert chosen(["transports", "wrong-role"]) == [*TRANSPORTS, "wrong-role"]
    assert chosen([]) == list(FAULTS)


def test_the_command_tells_good_from_bad(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def bad() -> str:
        raise Harm("something stayed")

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
def test_a_place_notices_harm(monkeypatch: pytest.MonkeyPatch) -> None:
    with place() as here:
        stray = here.daemon.data_dir / "images" / "sha256" / "left-over"
        monkeypatch.setattr(place_module, "PATIENCE_SECONDS", 0.2)
        with pytest.raises(Harm, match="left-over"), here.unharmed():
            stray.write_text("half-made")
        stray.unlink()
        with pytest.raises(Harm, match="accepted"):
            here.refused(lambda: None, Code.INVALID_ARGUMENT)
        with pytest.raises(Harm, match="wanted not_found"):
            here.refused(lambda: here.client.vm(""), Code.NOT_FOUND)
        with pytest.raises(BlixardError):
            here.client.vm("no-such-vm")


def test_require() -> None:
    require(True, "never said")
    with pytest.raises(Harm, match="said"):
        require(False, "said")
