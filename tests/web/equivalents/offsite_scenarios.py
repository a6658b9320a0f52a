"""The cases for the dialogs of off-site copies."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tests.support.storage.s3 import Bucket, s3_server
from tests.support.web.cluster import WebCluster
from tests.web.equivalents.case import Case, Rounds, scenario


@scenario("offsite.create offsite.edit offsite.pause offsite.run offsite.delete")
def offsite_copies(cluster: WebCluster, directory: Path) -> Rounds:
    def case(kind: str, item: str, fields: dict[str, Any], expected: Any) -> Case:
        steps = [("Actions for offsite", item)]
        return Case(f"offsite.{kind}", "/backups/offsite", steps, fields, {"offsite": expected})

    with s3_server("seaweedfs") as endpoint:
        Bucket(endpoint).write_file(directory / "offsite.toml")
        for store in ("nas", "offsite"):
            cluster.client.init_vm_backup_store(store)
        new = {
            "spec.name": "offsite",
            "spec.store": "nas",
            "spec.rate_mib": "5",
            "allow_unencrypted": True,
        }
        created = {"offsite": {"rate_mib": 5, "keep": {"daily": 30}}}
        yield [Case("offsite.create", "/backups/offsite", ["Create off-site copy"], new, created)]
        edit = {"spec.rate_mib": "0", "spec.node": "n2", "spec.keep.daily": "0"}
        yield [case("edit", "Edit", edit, {"rate_mib": 0, "node": "n2", "keep": {"daily": 0}})]
        yield [case("pause", "Pause", {}, {"paused": True})]
        yield [
            Case("offsite.run", "/backups/offsite", [("Actions for offsite", "Run now")], {}, {})
        ]
        yield [case("delete", "Delete", {}, None)]
