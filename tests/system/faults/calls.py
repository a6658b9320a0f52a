"""Bad calls: names, bodies, callers, repeats, races, and too many clients at once."""

from __future__ import annotations

import os
import resource
import socket
import time
from concurrent.futures import ThreadPoolExecutor

from blixard.client.blocking import Client
from blixard.client.retry import NEVER
from blixard.model import request_id
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.validate import shown
from blixard.model.vm import VmSpec, WaitCondition
from blixard.schema.methods import method
from tests.system.faults.environment import MIB, Place, require
from tests.system.faults.shared_environment import shared_place

# None of these names a VM, an image, or an image's version.
NAMES = (
    "",
    ".",
    "..",
    "../../etc/passwd",
    "a/b",
    "/etc",
    "a\\b",
    "-rf",
    "a;reboot",
    "$(reboot)",
    "`reboot`",
    "a|b",
    "a b",
    "a\nb",
    "a\0b",
    "<domain/>",
    "a&amp;b",
    "']]>\"",
    "%2e%2e",
    "wеb",  # with a Cyrillic letter
    "ｗｅｂ",
    "web\u200b",
    "\u202ebew",
    "é",
    "x" * 64,
    "x" * 10_000,
)
CREATE, LIST = "/v1/VmService/CreateVm", "/v1/VmService/ListVms"
CREATE_ROW = method("VmService", "CreateVm")
RACERS = 8
SLOW_CLIENTS = 1_000


def invalid_names() -> str:
    """names that are paths, XML, shell, look-alikes, empty or too long"""
    said = ""
    with shared_place() as here:
        here.image()
        with here.unharmed():
            for name in NAMES:
                said = _refused_everywhere(here, name)
    return f"{len(NAMES)} names in 5 calls; the last: {said}"


def _refused_everywhere(here: Place, name: str) -> str:
    client, disk = here.client, here.root / "disk.raw"
    says = shown(name) if name else "missing"
    said = ""
    for field, call in (
        ("name", lambda: client.vm(name)),
        ("name", lambda: client.delete_vm(name, force=True)),
        ("name", lambda: client.upload_image(disk, name, "1")),
        ("version", lambda: client.upload_image(disk, "fine", name)),
        ("spec.name", lambda: client.create_vm(VmSpec(name=name, image="disk:1"))),
    ):
        said = here.refused(call, Code.INVALID_ARGUMENT, says, field=field)
    return said


def unknown_image() -> str:
    """a VM on an image that does not exist"""
    with shared_place() as here, here.unharmed():
        return here.refused(
            lambda: here.client.create_vm(VmSpec(name="web", image="nope:1")),
            Code.NOT_FOUND,
            "nope:1",
            field="spec.image",
        )


def memory_too_large() -> str:
    """a VM with more memory than the node has"""
    with shared_place() as here:
        here.image()
        with here.unharmed():
            return here.refused(
                lambda: here.client.create_vm(
                    VmSpec(name="web", image="disk:1", memory_mib=16 * MIB)
                ),
                Code.RESOURCE_EXHAUSTED,
                str(16 * MIB),
                field="spec.memory_mib",
            )


def image_in_use() -> str:
    """an image deleted while a VM uses it"""
    with shared_place() as here:
        image = here.image()
        here.vm()
        with here.unharmed():
            said = here.refused(
                lambda: here.client.delete_image("disk", "1"), Code.FAILED_PRECONDITION, "web"
            )
            require(here.client.image("disk").sha256 == image.sha256, "another image")
    return said


def racing_creates() -> str:
    """several creates of one name at once"""
    with shared_place() as here:
        here.image()

        def create(number: int) -> Code | None:
            spec = VmSpec(name="web", image="disk:1", description=f"number {number}")
            try:
                with Client(here.daemon.endpoint, retry=NEVER) as client:
                    client.create_vm(spec)
            except BlixardError as error:
                return error.code
            return None

        with ThreadPoolExecutor(RACERS) as threads:
            codes = list(threads.map(create, range(RACERS)))
        wanted = [Code.ALREADY_EXISTS] * (RACERS - 1)
        require([code for code in codes if code] == wanted, f"answers: {codes}")
        require(len(here.client.list_vms()) == 1, "not one VM")
    return f"one was created, {RACERS - 1} were told already_exists"


def replayed_ids() -> str:
    """request ids sent again, for the same and for another request"""
    with shared_place() as here:
        here.image()
        client = here.client
        again = request_id.new(time.time_ns() // 10**6, os.urandom(request_id.RANDOM_BYTES))
        wanted = r.CreateVmRequest(spec=VmSpec(name="web", image="disk:1"))
        first = client.call(CREATE_ROW, wanted, request_id=again)
        client.wait_vm("web", [WaitCondition.DEFINED])
        with here.unharmed():
            second = client.call(CREATE_ROW, wanted, request_id=again)
            assert isinstance(first, r.VmReply)
            assert isinstance(second, r.VmReply)
            assert first.vm is not None
            assert second.vm is not None
            require(first.vm.uuid == second.vm.uuid, "the repeat made another VM")
            other = r.CreateVmRequest(spec=VmSpec(name="web2", image="disk:1"))
            said = here.refused(
                lambda: client.call(CREATE_ROW, other, request_id=again), Code.INVALID_ARGUMENT
            )
            old = request_id.new(1_000, os.urandom(request_id.RANDOM_BYTES))
            here.refused(
                lambda: client.call(CREATE_ROW, other, request_id=old),
                Code.INVALID_ARGUMENT,
                old,
                field="request_id",
            )
    return f"the same request: the first answer; another: {said}"


def bad_bodies() -> str:
    """bodies that are malformed, too long, too deep, or of another content type"""
    deep = b'{"spec":' * 200_000
    with shared_place() as here, here.unharmed():
        for what, data, status in (
            ("not JSON", b"{", 400),
            ("not UTF-8", b'{"spec":{"name":"\xff"}}', 400),
            ("not an object", b"[]", 400),
            ("an unknown field", b'{"nom":1}', 400),
            ("a form", b"spec=1&name=web", 400),
            ("XML", b"<?xml version='1.0'?><vm/>", 400),
            ("a number too large", b'{"spec":{"name":"web","vcpus":1' + b"0" * 1000 + b"}}", 400),
            ("deeply nested", deep, 400),
            ("deeply nested lists", b'{"spec":' + b"[" * 1_000_000, 400),
            ("too long", b" " * (4 * MIB + 1), 413),
        ):
            got, reply = here.ask(CREATE, data)
            require(got == status, f"{what}: {got} {reply}")
            require(bool(reply["error"]["message"]), f"{what}: {reply}")
        for kind in ("text/plain", "application/x-www-form-urlencoded", "image/png", "\u00e9/;;"):
            headers = {"Content-Type": kind.encode().decode("latin-1")}
            got, reply = here.ask(LIST, b"{}", headers)
            require(got == 200, f"{kind}: the content decides, not its label: {got} {reply}")
        got, reply = here.ask(LIST, b"{}", {"Content-Encoding": "gzip"})
        require((got, reply["error"]["field"]) == (400, "Content-Encoding"), f"{got} {reply}")
    return "400 with the field; 413 for what is too long; the content type is not looked at"


def wrong_role() -> str:
    """a token of the wrong role, an unknown one, and a revoked one"""
    with shared_place() as here:
        here.image()
        text = here.client.create_token("watcher", Role.VIEWER)
        token = here.client.tokens()[0]

        def create(bearer: str) -> object:
            with Client(
                here.daemon.https_endpoint,
                token=bearer,
                ca_file=here.daemon.ca_file,
                retry=NEVER,
            ) as client:
                return client.create_vm(VmSpec(name="web", image="disk:1"))

        with here.unharmed():
            said = here.refused(lambda: create(text), Code.PERMISSION_DENIED, "viewer")
            wrong = text[:-4] + ("aaaa" if not text.endswith("aaaa") else "bbbb")
            for bearer in (wrong, "blx_", "nonsense"):
                answer = here.refused(lambda t=bearer: create(t), Code.UNAUTHENTICATED)
                require(len(bearer) < 10 or bearer not in answer, "the answer repeats the token")
        here.client.revoke_token(token.id)
        here.refused(lambda: create(text), Code.UNAUTHENTICATED)
        require(text not in here.daemon.log, "the log has the token")
    return said


def slow_clients() -> str:
    """1,000 clients that send half a request and then nothing"""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, 8192), hard))
    slow: list[socket.socket] = []
    try:
        with shared_place() as here, here.unharmed():
            head = f"POST {LIST} HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n{{".encode()
            for number in range(SLOW_CLIENTS):
                slow.append(here.connect())
                slow[-1].sendall(head[: 10 if number % 2 else len(head)])
            for number in range(20):
                status, reply = here.ask(LIST, b"{}")
                require(status == 200, f"call {number} beside them: {status} {reply}")
            held = here.descriptors()
            require(held > SLOW_CLIENTS, f"only {held} descriptors: were they accepted?")
            for one in slow:
                one.close()
    finally:
        for one in slow:
            one.close()
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    return f"20 other calls were answered while {SLOW_CLIENTS} connections hung"


FAULTS = (
    invalid_names,
    unknown_image,
    memory_too_large,
    image_in_use,
    racing_creates,
    replayed_ids,
    bad_bodies,
    wrong_role,
    slow_clients,
)
