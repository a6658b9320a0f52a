"""systemd keeps local storage and tunnels running until the guests have shut down."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

import pytest

from tests.support.clusters.lab import TIMEOUT_S, Lab
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(TIMEOUT_S)]

HOST, LOG = "node1", "var/lib/blixard/stop-order"
# Only the order matters, so the services run no programs.
RECORDING_SERVICE = f"""
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=
ExecStart=/bin/sh -c 'while [ -e /run/hang ]; do sleep 1; done'
ExecStop=
ExecStop=/bin/sh -c 'echo %N >>/{LOG}'
"""
# The delay stands for slow guests. A service without an order stops meanwhile.
SLOW_STOP = f"[Service]\nExecStopPost=+/bin/sh -c 'sleep 5; echo %N >>/{LOG}'"
UNITS = {
    # cephadm generates these dependencies.
    "ceph.target": "[Unit]",
    "ceph-FSID.target": "[Unit]\nPartOf=ceph.target\nBefore=ceph.target",
    "ceph-FSID@.service": (
        f"[Unit]\nPartOf=ceph-FSID.target\nBefore=ceph-FSID.target{RECORDING_SERVICE}"
    ),
    "wg-quick@.service.d/test.conf": RECORDING_SERVICE,
    "etcd.service": RECORDING_SERVICE,
    "unrelated.service": RECORDING_SERVICE,
    "blixardd.service.d/test.conf": SLOW_STOP,
    "libvirt-guests.service.d/test.conf": SLOW_STOP,
}
NEEDED = ("ceph-FSID@osd.0", "etcd", "wg-quick@wg0")


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    lab = Lab("stop-order")
    try:
        lab("up", "--hosts", "1", "--release", "trixie")
        lab("install", "wireguard-tools")
        for name, text in UNITS.items():
            install = f"install -D -m 644 /dev/stdin /etc/systemd/system/{name}"
            lab.run_on(HOST, f"echo {shlex.quote(text)} | {install}")
        lab.run_on(HOST, "systemctl daemon-reload")
        yield lab
    finally:
        lab("down")


def test_a_tunnel_that_hangs_does_not_delay_the_daemon(lab: Lab) -> None:
    """wg-quick waits forever for a DNS server, which may be a guest."""
    lab.run_on(HOST, "systemctl stop blixardd blixard-host-services.target; touch /run/hang")
    lab.run_on(HOST, "systemctl --no-block start wg-quick@wg0 && systemctl start blixardd")
    units = "wg-quick@wg0 blixard-host-services.target"
    states = lab.run_on(HOST, f"systemctl is-active {units}; rm /run/hang")
    assert states.split() == ["activating", "active"]


@pytest.mark.parametrize("stoppers", [["blixardd", "libvirt-guests"], ["libvirt-guests"]])
def test_needed_services_stop_after_the_guests(lab: Lab, stoppers: list[str]) -> None:
    others = "ceph.target ceph-FSID.target unrelated libvirt-guests blixardd"
    lab.run_on(HOST, f"systemctl start {' '.join(NEEDED)} {others}")
    if "blixardd" not in stoppers:
        lab.run_on(HOST, "systemctl stop blixardd")
    lab.run_on(HOST, f": >/{LOG}; systemd-run --on-active=1 systemctl poweroff")
    stopped = wait_until(
        lambda: (lab.disk(HOST) / LOG).read_text().split(),
        holds=lambda units: {*NEEDED, *stoppers} <= set(units),
    )
    lab.try_run("kill", HOST)
    lab("start", HOST)
    assert stopped[: -len(NEEDED)] == ["unrelated", *stoppers]
    assert sorted(stopped[-len(NEEDED) :]) == list(NEEDED)
