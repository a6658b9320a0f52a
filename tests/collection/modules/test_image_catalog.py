"""The modules and the CLI pull from the catalogue of a real daemon, over HTTPS."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from tests.collection.modules.conftest import result_of
from tests.conftest import Daemons
from tests.support.images.vendor import vendor_server
from tests.support.programs.command import run_command
from tests.support.security.certificates import certificates


@pytest.mark.long
def test_a_new_cluster_pulls_each_image_once(
    daemons: Daemons, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "ca.pem").write_bytes(certificates().ca)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    references = ["debian:13", "alma:10", "rocky:10"]
    with vendor_server(certificates().server_context()) as vendor:
        vendor.publish("first")
        entries = ",".join(map(vendor.entry, references))
        daemon = daemons(
            settings={"images.catalog": entries, "images.allow_addresses": "127.0.0.1"}
        )
        daemon.start()
        task = partial(result_of, endpoint=daemon.endpoint)
        cli = partial(run_command, BLIXARD_ENDPOINT=daemon.endpoint)
        names = [{"name": f"web{number}"} for number in range(3)]
        vms = partial(task, "vms", vms=names, defaults={"image": "debian:13", "memory": 64})
        image = partial(task, "image", name="alma", version="10", metadata={"os": "alma"})

        assert "pulling debian:13 from the image catalogue" in vms(check=True)["vms"][0]["msg"]
        assert "catalogue" in image(catalog="present", check=True)["msg"]
        assert "has no alma:8" in image(catalog="present", version="8", fails=True)["msg"]
        assert len(task("image_info", catalog=True)["catalog"]) == len(references)
        assert cli("image", "catalog", "--quiet").stdout.split() == references
        assert "image pull" in cli("vm", "create", "a", "--image", "rocky:10", "--dry-run").stderr
        assert vendor.requests == []

        assert vms()["changed"]
        assert vendor.requests == ["/SHA512SUMS", "/disk.raw"]
        assert image(catalog="present")["image"]["metadata"] == {"os": "alma"}
        level = {"blixard.cpu-level": "x86-64-v3"}
        task("image", name="alma", version="10", metadata=level)
        assert image(catalog="present")["image"]["metadata"] == {"os": "alma", **level}
        created = cli("vm", "create", "db1", "--image", "rocky:10", "--memory", "64M")
        assert created.returncode == 0, created.stderr

        sha256 = vendor.publish("second")
        vendor.requests.clear()
        assert not vms()["changed"] and not image(catalog="present")["changed"]
        assert not image(catalog="latest", check=True)["changed"]
        assert vendor.requests == []
        refreshed = image(catalog="latest")
        assert (refreshed["changed"], refreshed["image"]["sha256"]) == (True, sha256)
        assert not image(catalog="latest")["changed"]
        assert cli("image", "pull", "debian:13", "--refresh").stdout.startswith("debian:13-20")

    assert not vms()["changed"] and not image(catalog="present")["changed"]
    assert task("vm", name="web9", image="debian:13", memory=64)["changed"]
    assert "cannot pull alma:10" in image(catalog="latest", fails=True)["msg"]
    assert "reserved" in task("image", name="alma", version="10", tenant="acme", fails=True)["msg"]
