from __future__ import annotations

import io
import json
import shutil
import subprocess
import time

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from pycdlib import PyCdlib

from blixard.hypervisor.contract.backend import Seed
from blixard.hypervisor.host.seed import build_seed, seed_files

SEED = Seed(
    path="/x",
    hostname="web-1",
    instance_id="i-0001",
    user_data="#cloud-config\npackages: [nginx]\n# größer\n",
    network_config="version: 2\n",
)


def read_back(image: bytes, kind: str) -> dict[str, bytes]:
    """Read the files of an image through its ``iso_path`` or ``joliet_path`` directory."""
    iso = PyCdlib()
    iso.open_fp(io.BytesIO(image))
    files = {}
    for record in iso.list_children(**{kind: "/"}):
        if record.is_file():
            encoding = "utf-16-be" if kind == "joliet_path" else "ascii"
            name = record.file_identifier().decode(encoding)
            content = io.BytesIO()
            iso.get_file_from_iso_fp(content, **{kind: f"/{name}"})
            files[name] = content.getvalue()
    iso.close()
    return files


texts = st.text(st.characters(exclude_categories=("Cs",)), max_size=3000)


@pytest.mark.parametrize("kind", ["iso_path", "joliet_path"])
@given(user_data=texts, network=texts, hostname=texts)
def test_files_round_trip_byte_for_byte(kind: str, user_data: str, network: str, hostname: str):
    seed = Seed(
        path="/x", hostname=hostname, instance_id="i", user_data=user_data, network_config=network
    )
    found = read_back(build_seed(seed), kind)
    assert found == seed_files(seed)
    assert set(found) - {"network-config"} == {"meta-data", "user-data"}
    assert found["user-data"] == user_data.encode()
    assert ("network-config" in found) == bool(network)


def test_hostname_cannot_inject_meta_data():
    hostile = msgspec.structs.replace(SEED, hostname='a"\nuser: root\n#')
    meta = seed_files(hostile)["meta-data"]
    assert json.loads(meta) == {"instance-id": "i-0001", "local-hostname": 'a"\nuser: root\n#'}
    assert meta.count(b"\n") == 1


def test_seed_image_is_reproducible(monkeypatch: pytest.MonkeyPatch):
    images = set()
    for now, zone in ((0.0, "UTC"), (1.7e9, "Asia/Tokyo"), (2.1e9, "America/Lima")):
        monkeypatch.setattr(time, "time", lambda now=now: now)
        monkeypatch.setenv("TZ", zone)
        time.tzset()
        images.add(build_seed(SEED))
    monkeypatch.undo()
    time.tzset()
    assert len(images) == 1


@pytest.mark.parametrize("field", ["hostname", "instance_id", "user_data", "network_config"])
def test_each_field_changes_the_bytes(field: str):
    assert build_seed(msgspec.structs.replace(SEED, **{field: "other"})) != build_seed(SEED)


@pytest.mark.skipif(shutil.which("isoinfo") is None, reason="isoinfo is not installed")
def test_isoinfo_finds_the_label_and_file_names(tmp_path):
    path = tmp_path / "seed.iso"
    path.write_bytes(build_seed(SEED))
    described = subprocess.run(
        ("isoinfo", "-d", "-i", path), check=True, capture_output=True, text=True
    ).stdout
    assert "Volume id: cidata" in described
    for options in ((), ("-J",)):
        listed = subprocess.run(
            ("isoinfo", *options, "-f", "-i", path), check=True, capture_output=True, text=True
        ).stdout
        assert listed.split() == ["/meta-data", "/network-config", "/user-data"]
