"""The Debian package on bare hosts: with the bootstrap playbook, and with apt alone."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.clusters.lab import TIMEOUT_S
from tests.system.lab.package.hosts import lab_hosts

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

PREFIX = "/usr/lib/blixard"
NODE = {"blixardd": PREFIX, "blixard-guard": PREFIX}


def test_bootstrap_on_debian_12_and_13(release: Path, package: Path) -> None:
    with lab_hosts("deb-bootstrap", "--bare") as hosts:
        hosts.install_collection(release)
        nodes = {"node1": {}, "node2": {}, "node3": {"blixard_witness": True}}
        hosts.write_inventory(nodes, relays=["node3"])
        hosts.play("bootstrap", blixard_deb=package)

        assert [hosts.run(host, "cut -c-2 /etc/debian_version") for host in nodes] == [
            "13",
            "12",
            "13",
        ]
        assert hosts.member_states() == ["ready"] * 3
        assert hosts.services("node1") == hosts.services("node2") == NODE
        assert hosts.services("node3") == {"blixardd": PREFIX, "blixard-relay": PREFIX}
        hosts.run("node3", "! command -v libvirtd")
        for host in nodes:
            assert hosts.run(host, "dpkg --verify blixard; ls /opt") == ""
        assert hosts.play("bootstrap", blixard_deb=package) == 0

        hosts.run("node1", "blixard support /tmp/support.tar.gz")
        extract = "tar -xOf /tmp/support.tar.gz --wildcards"
        assert "libvirt" in hosts.run("node1", f"{extract} '*nodes/node2/doctor.txt'")
        assert "blixardd" in hosts.run("node1", f"{extract} '*nodes/node2/journal-*'")

        hosts.lab.mirror_guest_packages("node1")
        results = hosts.verify()
        assert [row for row in results if row["status"] == "fail"] == []
        assert [row["status"] for row in results if row["check"] == "migration"] == ["pass"] * 2


def test_apt_installs_upgrades_removes_and_purges_under_a_guest(package: Path) -> None:
    host = "node1"
    with lab_hosts("deb-apt", "--bare", "--hosts", "1") as hosts:
        shared = hosts.share(package)
        hosts.apt(host, "update")
        hosts.apt(host, f"install {shared}")
        assert hosts.services(host) == NODE
        assert "<html" in hosts.run(host, "curl -fsSLk https://localhost:8001/ui/")
        hosts.run(
            host, "ls /usr/share/{man/man8/blixardd.8.gz,bash-completion/completions/blixard}"
        )
        hosts.start_guest(host)
        guests = hosts.guests(host)

        invocations = "systemctl show --property=InvocationID --value blixardd blixard-guard"
        before = set(hosts.run(host, invocations).split())
        hosts.run(host, "echo '# edited' >>/etc/blixard/blixard.toml")
        hosts.apt(host, f"install --reinstall {shared}")
        assert hosts.services(host) == NODE
        assert before.isdisjoint(hosts.run(host, invocations).split())

        hosts.apt(host, "remove blixard")
        assert hosts.services(host) == {}
        hosts.run(host, f"test ! -e {PREFIX} && grep edited /etc/blixard/blixard.toml")
        assert hosts.guests(host) == guests

        domain = hosts.run(host, "virsh list --name")
        hosts.run(host, f"virsh destroy {domain} && rm /var/lib/blixard/permits/*")
        assert "Blixard does not let" in hosts.run(host, f"! virsh start {domain} 2>&1")

        hosts.run(host, "echo secret >/etc/blixard/backup.key")
        checksums = "find /var/lib/blixard /etc/blixard/backup.key -type f -exec cksum {} + | sort"
        data = hosts.run(host, checksums)
        assert "root.qcow2" in data
        hosts.apt(host, "purge blixard")
        assert hosts.run(host, checksums) == data
        assert hosts.run(host, "find /etc /usr -name 'blixard*'") == "/etc/blixard"

        hosts.apt(host, f"install {shared}")
        hosts.run(host, f"blixard vm start {host}")
        assert hosts.guests(host) != guests
