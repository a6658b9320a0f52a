from __future__ import annotations

import json
import random
import struct
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.images.formats.detect import HEADER_BYTES, FormatInfo, probe
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat

QemuImg = Callable[..., None]

# The offset and format of each header field, so that a test can change a single field.
FIELDS = {
    "version": (4, ">I"),
    "backing_file_offset": (8, ">Q"),
    "cluster_bits": (20, ">I"),
    "size": (24, ">Q"),
    "crypt_method": (32, ">I"),
    "l1_size": (36, ">I"),
    "l1_table_offset": (40, ">Q"),
    "refcount_table_offset": (48, ">Q"),
    "refcount_table_clusters": (56, ">I"),
    "nb_snapshots": (60, ">I"),
    "snapshots_offset": (64, ">Q"),
    "incompatible_features": (72, ">Q"),
    "refcount_order": (96, ">I"),
    "header_length": (100, ">I"),
    "compression_type": (104, ">B"),
}


def probe_file(path: Path, declared: str = "") -> FormatInfo:
    content = path.read_bytes()
    return probe(content[:HEADER_BYTES], len(content), declared=declared)


def refusal(header: bytes, size: int | None = None, declared: str = "") -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        probe(header, len(header) if size is None else size, declared=declared)
    assert caught.value.code is Code.INVALID_ARGUMENT
    return caught.value


@pytest.fixture(scope="module")
def valid(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    path = tmp_path_factory.mktemp("qcow2") / "valid.qcow2"
    subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", str(path), "1G"], check=True)
    return path.read_bytes()


def changed(image: bytes, **values: int) -> bytes:
    header = bytearray(image)
    for name, value in values.items():
        offset, code = FIELDS[name]
        struct.pack_into(code, header, offset, value)
    return bytes(header)


@pytest.mark.parametrize(
    "options",
    [
        "compat=0.10",
        "compat=1.1",
        "compression_type=zstd",
        "extended_l2=on",
        "cluster_size=512",
        "cluster_size=2M",
        "lazy_refcounts=on",
        "refcount_bits=1",
    ],
)
@pytest.mark.parametrize("size", [1000, 10 * 2**30])
def test_agrees_with_qemu_on_every_kind_of_qcow2(
    tmp_path: Path, qemu_img: QemuImg, options: str, size: int
) -> None:
    path = tmp_path / "image.qcow2"
    qemu_img("create", "-f", "qcow2", "-o", options, path, size)
    described = subprocess.run(
        ["qemu-img", "info", "--output=json", str(path)], check=True, capture_output=True
    )
    expected = json.loads(described.stdout)["virtual-size"]
    for declared in ("", "qcow2"):
        facts = probe_file(path, declared)
        assert facts == FormatInfo(format=ImageFormat.QCOW2, virtual_size_bytes=expected)


def test_a_compressed_qcow2_with_an_internal_snapshot_is_accepted(
    tmp_path: Path, qemu_img: QemuImg
) -> None:
    raw, path = tmp_path / "disk.raw", tmp_path / "disk.qcow2"
    raw.write_bytes(bytes(range(256)) * 4096)
    qemu_img("convert", "-c", "-f", "raw", "-O", "qcow2", raw, path)
    qemu_img("snapshot", "-c", "first", path)
    assert probe_file(path).virtual_size_bytes == 2**20


@pytest.mark.parametrize("compat", ["0.10", "1.1"])
def test_a_backing_file_is_refused(tmp_path: Path, qemu_img: QemuImg, compat: str) -> None:
    base, path = tmp_path / "base.raw", tmp_path / "overlay.qcow2"
    base.write_bytes(bytes(4096))
    qemu_img("create", "-f", "qcow2", "-o", f"compat={compat}", "-b", base, "-F", "raw", path, "1M")
    error = refusal(path.read_bytes())
    assert error.field == "source"
    assert "backing file" in error.message
    assert "qemu-img convert -O qcow2" in error.message


def test_an_external_data_file_is_refused(tmp_path: Path, qemu_img: QemuImg) -> None:
    path = tmp_path / "image.qcow2"
    qemu_img("create", "-f", "qcow2", "-o", f"data_file={tmp_path / 'data.raw'}", path, "1M")
    error = refusal(path.read_bytes())
    assert error.field == "source"
    assert "uses an external data file" in error.message


def test_encryption_is_refused(tmp_path: Path, qemu_img: QemuImg, valid: bytes) -> None:
    path = tmp_path / "image.qcow2"
    secret = ("--object", "secret,id=key,data=abc123")
    aes = "encrypt.format=aes,encrypt.key-secret=key"
    qemu_img("create", *secret, "-f", "qcow2", "-o", aes, path, "1M")
    assert "encrypted (method 1)" in refusal(path.read_bytes()).message
    # Fake the LUKS header: creating a real one benchmarks the CPU, which fails on some hosts.
    luks = changed(valid, crypt_method=2)
    assert "encrypted (method 2)" in refusal(luks[:HEADER_BYTES], len(luks)).message


@pytest.mark.parametrize("keep", [4, 8, 71, 72, 103, 4096, 196607])
def test_truncated_qcow2_is_refused(valid: bytes, keep: int) -> None:
    error = refusal(valid[:keep][:HEADER_BYTES], keep)
    assert error.field == "source"
    assert "damaged" in error.message


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"version": 4}, "version 4"),
        ({"cluster_bits": 8}, "cluster bits value 8"),
        ({"cluster_bits": 22}, "cluster bits value 22"),
        ({"cluster_bits": 2**31}, "cluster bits"),
        ({"size": 0}, "virtual size is 0"),
        ({"size": 511}, "virtual size is 0"),
        ({"size": 2**63}, "L1 table of 2 entries cannot map"),
        ({"size": 16 * 2**40 + 512, "l1_size": 2**22, "cluster_bits": 16}, "limit|ends at"),
        ({"l1_size": 1}, "L1 table of 1 entries cannot map"),
        ({"l1_size": 2**23}, "exceeds the limit of 33554432"),
        ({"l1_size": 2**22}, "L1 table ends at"),
        ({"l1_table_offset": 0}, "L1 table at offset 0"),
        ({"l1_table_offset": 3 * 65536 + 8}, "does not start at a cluster boundary"),
        ({"l1_table_offset": 2**40}, "beyond the file's 196624 bytes"),
        ({"l1_table_offset": 2**64 - 65536}, "beyond the file"),
        ({"refcount_table_offset": 2**40}, "refcount table ends"),
        ({"refcount_table_clusters": 0}, "refcount table of 0 bytes"),
        ({"refcount_table_clusters": 2**32 - 1}, "refcount table of"),
        ({"nb_snapshots": 65537}, "65537 snapshots"),
        ({"nb_snapshots": 1, "snapshots_offset": 2**40}, "snapshot table ends"),
        ({"incompatible_features": 1}, "dirty"),
        ({"incompatible_features": 2}, "corrupt"),
        ({"incompatible_features": 1 << 5 | 1 << 63}, "bits 5, 63"),
        ({"incompatible_features": 8}, "compression type 0 contradicts"),
        ({"compression_type": 1}, "compression type 1 contradicts"),
        ({"incompatible_features": 8, "compression_type": 2}, "compression type 2"),
        ({"incompatible_features": 16, "cluster_bits": 13}, "extended L2"),
        ({"refcount_order": 7}, "refcount order 7"),
        ({"header_length": 96}, "header length 96"),
        ({"header_length": 108}, "header length 108"),
        ({"header_length": 65536 + 8}, "header length 65544"),
    ],
)
def test_invalid_header_field_is_refused(
    valid: bytes, fields: dict[str, int], message: str
) -> None:
    image = changed(valid, **fields)
    with pytest.raises(BlixardError, match=message) as caught:
        probe(image[:HEADER_BYTES], len(image))
    assert caught.value.field == "source"
    assert probe(valid[:HEADER_BYTES], len(valid)).virtual_size_bytes == 2**30


def test_the_virtual_size_is_capped(valid: bytes) -> None:
    facts = probe(valid[:HEADER_BYTES], len(valid), max_virtual_size_bytes=2**30)
    assert facts.virtual_size_bytes == 2**30
    with pytest.raises(BlixardError, match="exceeds the limit of 1073741823"):
        probe(valid[:HEADER_BYTES], len(valid), max_virtual_size_bytes=2**30 - 1)
    assert probe(b"boot", 16 * 2**40).virtual_size_bytes == 16 * 2**40
    assert "exceeds the limit" in refusal(b"boot", 16 * 2**40 + 1).message


def test_unrecognized_content_is_raw() -> None:
    assert probe(b"\xeb\x63boot", 1000) == FormatInfo(
        format=ImageFormat.RAW, virtual_size_bytes=1024
    )
    iso = bytes(HEADER_BYTES)
    assert probe(iso, 2**20, declared="raw").format is ImageFormat.RAW
    assert refusal(b"", 0).field == "source"


def test_declared_format_must_match_the_content(valid: bytes) -> None:
    as_raw = refusal(valid[:HEADER_BYTES], len(valid), "raw")
    assert as_raw.field == "format"
    assert "declared format is raw, but the content is a qcow2" in as_raw.message
    # A damaged qcow2 must not be accepted as raw, because a later probe may detect qcow2.
    assert refusal(b"QFI\xfb" + bytes(600), 604, "raw").field == "format"
    assert refusal(b"\xeb\x63" + bytes(600), 602, "qcow2").field == "format"
    assert "'vmdk' is not one of raw, qcow2" in refusal(b"KDMV", 4, "vmdk").message


@pytest.mark.parametrize("driver", ["vmdk", "vdi", "vhdx", "qed", "vpc", "qcow", "parallels"])
@pytest.mark.parametrize("declared", ["", "raw"])
def test_images_of_other_formats_name_their_conversion(
    tmp_path: Path, qemu_img: QemuImg, driver: str, declared: str
) -> None:
    path = tmp_path / "image"
    qemu_img("create", "-f", driver, path, "64M")
    content = path.read_bytes()
    error = refusal(content[:HEADER_BYTES], len(content), declared)
    assert error.field == "format"
    assert f"qemu-img convert -f {driver} -O qcow2" in error.message


@pytest.mark.parametrize(
    ("command", "undo"), [("gzip", "gunzip"), ("xz", "unxz"), ("zstd", "unzstd"), ("bzip2", "bunz")]
)
def test_compressed_images_name_their_decompression(command: str, undo: str) -> None:
    try:
        packed = subprocess.run([command, "-c"], input=b"disk", check=True, capture_output=True)
    except FileNotFoundError:
        pytest.skip(f"{command} is not installed")
    error = refusal(packed.stdout)
    assert error.field == "format"
    assert undo in error.message


@given(data=st.data(), seed=st.integers(0, 2**32))
def test_fuzzed_header_is_accepted_or_refused_without_crashing(
    valid: bytes, data: st.DataObject, seed: int
) -> None:
    """Set fields to edge values and change random bytes. Only BlixardError may be raised."""
    names = data.draw(st.lists(st.sampled_from(sorted(FIELDS)), max_size=4))
    header = bytearray(valid[:HEADER_BYTES])
    for name in names:
        offset, code = FIELDS[name]
        bits = struct.calcsize(code) * 8
        edges = st.sampled_from([0, 1, 2 ** (bits - 1), 2**bits - 1])
        struct.pack_into(code, header, offset, data.draw(edges | st.integers(0, 2**bits - 1)))
    noise = random.Random(seed)
    for _ in range(data.draw(st.integers(0, 3))):
        header[noise.randrange(4, 112)] = noise.randrange(256)
    length = data.draw(st.integers(0, HEADER_BYTES))
    size = data.draw(st.integers(length, 2**40))
    try:
        facts = probe(bytes(header[:length]), size)
    except BlixardError as error:
        assert error.code is Code.INVALID_ARGUMENT
        assert error.field in ("source", "format")
    else:
        assert 0 < facts.virtual_size_bytes <= 16 * 2**40


@given(st.binary(max_size=300), st.integers(0, 2**50))
def test_arbitrary_bytes_raise_only_blixard_error(header: bytes, size: int) -> None:
    for start in (b"", b"QFI\xfb", b"QFI\xfb\x00\x00\x00\x02", b"QFI\xfb\x00\x00\x00\x03"):
        try:
            probe(start + header, size)
        except BlixardError as error:
            assert error.code is Code.INVALID_ARGUMENT
