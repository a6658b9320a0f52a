"""The warning about the CA that a restore installs."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

from rpds import HashTrieMap

from blixard.daemon.cluster.saved_keys import saved_ca_warning
from blixard.model.cluster import Role
from blixard.model.replicated.records import TokenRecord
from blixard.security import authority
from blixard.state.cluster import ClusterState


def test_the_warning_compares_the_ca_of_the_newest_client_certificate(tmp_path: Path) -> None:
    pki, now = tmp_path / "pki", datetime.now(UTC)
    authority.create(pki, cluster_id="c1", now=now)
    saved = authority.load(pki, cluster_id="c1", now=now).sha256
    files = {authority.CERTIFICATE: (pki / authority.CERTIFICATE).read_bytes()}

    def warning(*issuers: str) -> str:
        tokens = {
            ca: TokenRecord(ca, ca, Role.VIEWER, "", at_ms, ca_sha256=ca)
            for at_ms, ca in enumerate(issuers)
        }
        return saved_ca_warning(files, ClusterState(tokens=HashTrieMap(tokens)))

    assert saved in warning()
    assert "different CA" in warning(saved, "newer")
    assert "different CA" not in warning("older", saved)
