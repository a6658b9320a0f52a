"""The fuzz targets, and the properties that must hold for every input.

A target builds one input from a random generator and returns whether the input was accepted. Any
exception, whether `Finding` or an exception from the product, is a finding.
"""

from __future__ import annotations

import io
import json
import random
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any

import msgspec
from lxml import etree
from pycdlib import PyCdlib

from blixard.hypervisor.contract.backend import Accelerator, Cdrom, Disk, Domain
from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.host.seed import build_seed
from blixard.hypervisor.libvirt.xml.domain import CacheMode, domain_xml, read_definition
from blixard.hypervisor.networks.agent_addresses import ADDRESSES_MAX, valid_addresses
from blixard.hypervisor.qga.session import (
    ExecReply,
    ExecStatusReply,
    FileReadReply,
    FileWriteReply,
    parse_reply,
)
from blixard.model import requests
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat
from blixard.model.replicated.commands import FEATURE_LEVEL
from blixard.model.replicated.records import VmRecord
from blixard.model.syntax import validate
from blixard.reconcile.vm.domain import build_domain
from blixard.scheduler.vm.update import given_fields
from blixard.schema import convert
from blixard.schema.methods import METHODS
from blixard.security.principal import Principal
from blixard.security.secretbox import SecretBox
from blixard.services.base.call import Call
from blixard.services.registry import validate_request
from blixard.services.request_digest import request_digest
from blixard.state.cluster import ClusterState
from blixard.transport.grpc.errors import status_of
from blixard.transport.http.codec import decode_error, decode_request, encode_error
from blixard.transport.quic import framing
from tests.support.samples import sample
from tests.system.fuzz.image_peers import image_peer
from tests.system.fuzz.mutations import bytes_mutated, deep_text, json_mutated
from tests.system.fuzz.values import TEXTS, valid_directory, valid_spec

SCHEMA = Path("/usr/share/libvirt/schemas/domain.rng")
ERROR_BYTES_MAX = 8192
FRAME_BYTES_MAX = 64 * 1024
_CALLER = Principal(kind="unix", name="fuzz", role=Role.ADMIN)
_SECRETS = SecretBox(bytes(32))
_SHA256 = "ab" * 32


class Finding(AssertionError):
    """An input violates a property."""


def converter(rng: random.Random) -> bool:
    """Mutated protobuf messages and random bytes, into the converter."""
    cls = rng.choice(_messages())
    data = _protobuf(cls, rng.randrange(6))
    if rng.random() < 0.1:
        data = rng.randbytes(rng.choice((0, 1, 16, 256)))
    else:
        data = bytes_mutated(rng, data, _protobuf(rng.choice(_messages()), 1))
    try:
        value = convert.decode(cls, data)
    except BlixardError as error:
        _check_error(error, Code.INVALID_ARGUMENT)
        return False
    # NaN is not equal to itself: the bytes are compared, not the values.
    again = convert.encode(value)
    if convert.encode(convert.decode(cls, again)) != again:
        raise Finding(f"{cls.__name__} does not round-trip through protobuf: {value!r:.500}")
    _validate(cls, value)
    return True


def body(rng: random.Random) -> bool:
    """Mutated JSON for every method, into the HTTP codec and the validation behind it."""
    row = rng.choice(METHODS)
    choice = rng.random()
    if choice < 0.02:
        data = deep_text(rng)
    elif choice < 0.06:
        data = rng.randbytes(rng.choice((1, 16, 256)))
    else:
        data = json_mutated(rng, _json(row.request, rng.randrange(6)), _json(row.reply, 1))
    try:
        value = decode_request(row.request, data)
    except BlixardError as error:
        _check_error(error, Code.INVALID_ARGUMENT)
        return False
    if not _validate(row.request, value):
        return False
    if not request_digest(
        Call(method=row, request=value, principal=_CALLER, transport="http"),
        _SECRETS,
        ClusterState(level=FEATURE_LEVEL),
    ):
        raise Finding(f"no digest of {value!r:.500}")
    again = decode_request(row.request, msgspec.json.encode(value))
    if msgspec.json.encode(again) != msgspec.json.encode(value):
        raise Finding(f"{row.key} does not round-trip through JSON: {value!r:.500}")
    return True


def frames(rng: random.Random) -> bool:
    """Feed mutated QUIC calls to the frame parser, in pieces of any size."""
    data = bytes_mutated(rng, _quic_call(rng.randrange(6)), _quic_call(rng.randrange(6)))
    if rng.random() < 0.1:
        data = bytes((framing.VERSION,)) + rng.randbytes(rng.choice((0, 5, 64)))
    reader, size, frame_count = (
        framing.FrameParser(FRAME_BYTES_MAX, versioned=True),
        rng.choice((7, 60, 999)),
        0,
    )
    try:
        for at in range(0, len(data), size):
            reader.feed(data[at : at + size])
            while frame := reader.next_frame():
                frame_count += 1
                if frame[0] == framing.FrameKind.HEAD:
                    framing.decode_head(frame[1])
                elif frame[0] == framing.FrameKind.ERROR:
                    framing.decode_error(frame[1])
            if reader.buffered_bytes > size + FRAME_BYTES_MAX:
                raise Finding(f"{reader.buffered_bytes} bytes are kept")
    except BlixardError as error:
        _check_error(error, error.code)
        return False
    return frame_count > 0


def seed(rng: random.Random) -> bool:
    """Build a cloud-init seed from a valid but hostile spec, and read it back from the ISO."""
    expected = _domain(rng).seed
    assert expected is not None
    image = build_seed(expected)
    meta = json.loads(_file(image, "meta-data"))
    if meta != {"instance-id": expected.instance_id, "local-hostname": expected.hostname}:
        raise Finding(f"meta-data became {meta}")
    if _file(image, "user-data") != expected.user_data.encode():
        raise Finding(f"user-data became something else: {expected.user_data!r:.500}")
    if (
        expected.network_config
        and _file(image, "network-config") != expected.network_config.encode()
    ):
        raise Finding(f"network-config became something else: {expected.network_config!r:.500}")
    return True


def xml(rng: random.Random) -> bool:
    """Build domain XML from valid but hostile specs and paths, and check libvirt's schema."""
    expected = _domain(rng)
    accelerator, cache_mode = rng.choice(list(Accelerator)), rng.choice(list(CacheMode))
    text = domain_xml(expected, accelerator, cache_mode, owner="node-1")
    tree = etree.fromstring(text)
    schema = _schema()
    if not schema.validate(tree):
        raise Finding(f"libvirt's schema refuses it: {schema.error_log}\n{text}")
    counted = (len(tree.findall("devices/disk")), len(tree.findall("devices/interface")))
    if counted != (3 + len(expected.disks), len(expected.nics)):
        raise Finding(f"a value became an element: {counted} disks and cards\n{text}")
    found = [node.get("file") for node in tree.iterfind("devices/disk/source")]
    own = [expected.overlay.path, expected.seed.path if expected.seed else None]
    own += [disk.path for disk in expected.disks]
    if found != own + ([expected.cdrom.path] if expected.cdrom else []):
        raise Finding(f"the paths became {found}")
    read = read_definition(text)
    if read is None or (read.uuid, read.name, read.disk_path) != (
        expected.uuid,
        expected.name,
        expected.overlay.path,
    ):
        raise Finding(f"read back as {read}")
    return True


def agent(rng: random.Random) -> bool:
    """Parse mutated guest agent replies and addresses."""
    reply, cls = rng.choice(_AGENT_REPLIES)
    data = json_mutated(rng, reply, rng.choice(_AGENT_REPLIES)[0])
    text = (data if rng.random() < 0.95 else deep_text(rng)).decode(errors="replace")
    addresses = valid_addresses([rng.choice(TEXTS), text[:40], "192.0.2.1"])
    if not addresses or len(addresses) > ADDRESSES_MAX:
        raise Finding(f"{text[:40]!r} gave the addresses {addresses}")
    try:
        value = parse_reply("web1", "guest-exec", text, cls)
    except BlixardError as error:
        _check_error(error, Code.FAILED_PRECONDITION)
        return False
    if not isinstance(value, cls):
        raise Finding(f"{value!r} is not a {cls.__name__}")
    return True


_AGENT_REPLIES: tuple[tuple[bytes, type], ...] = (
    (b'{"return": {"pid": 7}}', ExecReply),
    (b'{"return": {"exited": true, "exitcode": 1, "out-data": "QQ=="}}', ExecStatusReply),
    (b'{"return": {"count": 1, "buf-b64": "QQ==", "eof": true}}', FileReadReply),
    (b'{"return": {"count": 1, "eof": false}}', FileWriteReply),
    (b'{"return": 1000}', int),
)

TARGETS: dict[str, Callable[[random.Random], bool]] = {
    "converter": converter,
    "body": body,
    "seed": seed,
    "xml": xml,
    "agent": agent,
    "frames": frames,
    "image_peer": image_peer,
}


def _validate(cls: type[Value], value: Any) -> bool:
    """Run request validation, which must accept or reject any value that a transport decodes."""
    if cls not in _requests():
        return True
    try:
        validate_request(value)
    except BlixardError as error:
        _check_error(error, Code.INVALID_ARGUMENT)
        if not error.field:
            raise Finding(f"a refusal without a field: {error.message}") from error
        return False
    return True


def _check_error(error: BlixardError, code: Code) -> None:
    """Check that an error has the expected code, is short, and survives every transport."""
    if error.code is not code:
        raise Finding(f"{error.code.value} instead of {code.value}: {error}") from error
    encoded = encode_error(error)
    if len(encoded) > ERROR_BYTES_MAX:
        raise Finding(f"an error of {len(encoded)} bytes: {encoded[:500]!r}") from error
    back = decode_error(encoded)
    if back is None or (back.code, back.message) != (error.code, error.message):
        raise Finding(f"the error does not cross HTTP: {encoded[:500]!r}") from error
    _, details, _ = status_of(error)
    details.encode()


def _domain(rng: random.Random) -> Domain:
    spec = valid_spec(rng)
    validate.vm_spec(spec, given_fields(spec, ()))
    record = VmRecord(
        name=spec.name,
        uuid=f"{rng.getrandbits(128):032x}",
        spec=spec,
        node="n1",
        image=spec.image,
        image_sha256=_SHA256,
        image_format=rng.choice(list(ImageFormat)),
        disk_bytes=spec.disk_mib * 2**20,
    )
    digits = record.uuid
    uuid = "-".join((digits[:8], digits[8:12], digits[12:16], digits[16:20], digits[20:]))
    record = msgspec.structs.replace(record, uuid=uuid)
    data = Path(valid_directory(rng))
    image = data / "images" / "sha256" / _SHA256[:2] / _SHA256
    files = data / "volumes"
    disks = tuple(
        Disk(name=disk.volume, path=f"{files / disk.volume}.qcow2", read_only=disk.read_only)
        for disk in spec.disks
    )
    cdrom = Cdrom(path=str(image)) if spec.cdrom else None
    directory = data / "vms" / record.uuid
    return build_domain(record, VmFiles(directory), image, spec.user_data, disks=disks, cdrom=cdrom)


def _file(image: bytes, name: str) -> bytes:
    iso = PyCdlib()
    iso.open_fp(io.BytesIO(image))
    try:
        content = io.BytesIO()
        iso.get_file_from_iso_fp(content, joliet_path=f"/{name}")
        return content.getvalue()
    finally:
        iso.close()


@cache
def _schema() -> Any:
    return etree.RelaxNG(etree.parse(SCHEMA))


@cache
def _messages() -> tuple[type[Value], ...]:
    """Return each request and reply type once, in a fixed order so that seeds are reproducible."""
    both = [cls for row in METHODS for cls in (row.request, row.reply)]
    return tuple(dict.fromkeys(both))


@cache
def _requests() -> frozenset[type[Value]]:
    return frozenset(row.request for row in METHODS)


@cache
def _protobuf(cls: type[Value], number: int) -> bytes:
    return convert.encode(_valid(cls, number))


@cache
def _quic_call(number: int) -> bytes:
    row = METHODS[number]
    head = framing.Head(row.key, "id", number / 2 or None, "fuzz", "Bearer blx_x", 1, b"\x90")
    error = BlixardError(Code.CONFLICT, "taken", field="name", retry_after=number)
    request = _protobuf(row.request, 1)
    return (
        framing.encode_opening(head, request)
        + framing.encode_message(request)
        + framing.encode_error(error)
    )


@cache
def _json(cls: type[Value], number: int) -> bytes:
    return msgspec.json.encode(_valid(cls, number))


def _valid(cls: type[Value], number: int) -> Value:
    """Return an empty value for 0, a fully populated value for 1, and otherwise a valid value."""
    if number == 0:
        return cls()
    if number == 1:
        return sample(cls)
    spec = valid_spec(random.Random(number))
    good: dict[str, Any] = {
        "name": "disk",
        "version": "1",
        "sha256": _SHA256,
        "secret_sha256": _SHA256,
        "path": "/srv/disk.qcow2",
        "id": "0123456789ab",
        "spec": spec,
        "role": Role.VIEWER,
        "conditions": (requests.WaitCondition.RUNNING,),
    }
    # In some messages `id` is a number and `role` is a Raft role.
    types = {name: type(getattr(sample(cls), name)) for name in cls.__struct_fields__}
    return cls(**{name: value for name, value in good.items() if types.get(name) is type(value)})
