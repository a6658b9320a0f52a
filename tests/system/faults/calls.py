"""Invalid calls: bad names, bodies and tokens, replayed and racing requests, and slow clients."""

from __future__ import annotations

import os
import resource
import socket
import time
from concurrent.futures import ThreadPoolExecutor

from blixard.client.blocking import Client
from blixard.client.retry import NEVER
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.syntax import request_id
from blixard.model.syntax.validate import shown
from blixard.model.vm import VmSpec, WaitCondition
from blixard.schema.methods import method
from tests.system.faults.environment import MIB, Environment, require
from tests.system.faults.shared_environment import shared_daemon

# None of these is a valid name of a VM or an image, or a valid image version.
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
CREATE_METHOD = method("VmService", "CreateVm")
RACERS = 8
SLOW_CLIENTS = 1_000


def invalid_names() -> str:
    """names that are paths, XML, shell, look-alikes, empty or too long"""
    message = ""
    with shared_daemon() as env:
        env.image()
        with env.expect_unchanged():
            for name in NAMES:
                message = _expect_rejected_by_all_calls(env, name)
    return f"{len(NAMES)} names in 5 calls; the last: {message}"


def _expect_rejected_by_all_calls(env: Environment, name: str) -> str:
    client, disk = env.client, env.root / "disk.raw"
    expected = shown(name) if name else "missing"
    message = ""
    for field, call in (
        ("name", lambda: client.vm(name)),
        ("name", lambda: client.delete_vm(name, force=True)),
        ("name", lambda: client.upload_image(disk, name, "1")),
        ("version", lambda: client.upload_image(disk, "fine", name)),
        ("spec.name", lambda: client.create_vm(VmSpec(name=name, image="disk:1"))),
    ):
        message = env.expect_error(call, Code.INVALID_ARGUMENT, expected, field=field)
    return message


def unknown_image() -> str:
    """a VM on an image that does not exist"""
    with shared_daemon() as env, env.expect_unchanged():
        return env.expect_error(
            lambda: env.client.create_vm(VmSpec(name="web", image="nope:1")),
            Code.NOT_FOUND,
            "nope:1",
            field="spec.image",
        )


def memory_too_large() -> str:
    """a VM with more memory than the node has"""
    with shared_daemon() as env:
        env.image()
        with env.expect_unchanged():
            return env.expect_error(
                lambda: env.client.create_vm(
                    VmSpec(name="web", image="disk:1", memory_mib=16 * MIB)
                ),
                Code.RESOURCE_EXHAUSTED,
                str(16 * MIB),
                field="spec.memory_mib",
            )


def image_in_use() -> str:
    """an image deleted while a VM uses it"""
    with shared_daemon() as env:
        image = env.image()
        env.vm()
        with env.expect_unchanged():
            message = env.expect_error(
                lambda: env.client.delete_image("disk", "1"), Code.FAILED_PRECONDITION, "web"
            )
            require(env.client.image("disk").sha256 == image.sha256, "the image has changed")
    return message


def racing_creates() -> str:
    """concurrent creation of VMs with the same name"""
    with shared_daemon() as env:
        env.image()

        def create(number: int) -> Code | None:
            spec = VmSpec(name="web", image="disk:1", description=f"number {number}")
            try:
                with Client(env.daemon.endpoint, retry=NEVER) as client:
                    client.create_vm(spec)
            except BlixardError as error:
                return error.code
            return None

        with ThreadPoolExecutor(RACERS) as threads:
            codes = list(threads.map(create, range(RACERS)))
        wanted = [Code.ALREADY_EXISTS] * (RACERS - 1)
        require([code for code in codes if code] == wanted, f"answers: {codes}")
        require(len(env.client.list_vms()) == 1, "expected exactly one VM")
    return f"1 VM was created, and {RACERS - 1} calls failed with already_exists"


def replayed_ids() -> str:
    """a request ID reused for the same request and for a different request"""
    with shared_daemon() as env:
        env.image()
        client = env.client
        reused_id = request_id.new(time.time_ns() // 10**6, os.urandom(request_id.RANDOM_BYTES))
        wanted = r.CreateVmRequest(spec=VmSpec(name="web", image="disk:1"))
        first = client.call(CREATE_METHOD, wanted, request_id=reused_id)
        client.wait_vm("web", [WaitCondition.DEFINED])
        with env.expect_unchanged():
            second = client.call(CREATE_METHOD, wanted, request_id=reused_id)
            assert isinstance(first, r.VmReply)
            assert isinstance(second, r.VmReply)
            assert first.vm is not None
            assert second.vm is not None
            require(first.vm.uuid == second.vm.uuid, "the retry created a second VM")
            other = r.CreateVmRequest(spec=VmSpec(name="web2", image="disk:1"))
            message = env.expect_error(
                lambda: client.call(CREATE_METHOD, other, request_id=reused_id),
                Code.INVALID_ARGUMENT,
            )
            old = request_id.new(1_000, os.urandom(request_id.RANDOM_BYTES))
            env.expect_error(
                lambda: client.call(CREATE_METHOD, other, request_id=old),
                Code.INVALID_ARGUMENT,
                old,
                field="request_id",
            )
    return f"the same request returns the first reply; a different request: {message}"


def bad_bodies() -> str:
    """bodies that are malformed, too long, too deep, or of another content type"""
    deep = b'{"spec":' * 200_000
    with shared_daemon() as env, env.expect_unchanged():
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
            got, reply = env.http_request(CREATE, data)
            require(got == status, f"{what}: {got} {reply}")
            require(bool(reply["error"]["message"]), f"{what}: {reply}")
        for kind in ("text/plain", "application/x-www-form-urlencoded", "image/png", "\u00e9/;;"):
            headers = {"Content-Type": kind.encode().decode("latin-1")}
            got, reply = env.http_request(LIST, b"{}", headers)
            require(got == 200, f"{kind}: the content type must be ignored: {got} {reply}")
        got, reply = env.http_request(LIST, b"{}", {"Content-Encoding": "gzip"})
        require((got, reply["error"]["field"]) == (400, "Content-Encoding"), f"{got} {reply}")
    return "400 with the field name; 413 for an oversized body; the content type is ignored"


def wrong_role() -> str:
    """a token with an insufficient role, an unknown token, and a revoked token"""
    with shared_daemon() as env:
        env.image()
        text = env.client.create_token("watcher", Role.VIEWER)
        token = env.client.tokens()[0]

        def create(bearer: str) -> object:
            with Client(
                env.daemon.https_endpoint,
                token=bearer,
                ca_file=env.daemon.ca_file,
                retry=NEVER,
            ) as client:
                return client.create_vm(VmSpec(name="web", image="disk:1"))

        with env.expect_unchanged():
            message = env.expect_error(lambda: create(text), Code.PERMISSION_DENIED, "viewer")
            wrong = text[:-4] + ("aaaa" if not text.endswith("aaaa") else "bbbb")
            for bearer in (wrong, "blx_", "nonsense"):
                answer = env.expect_error(lambda t=bearer: create(t), Code.UNAUTHENTICATED)
                require(len(bearer) < 10 or bearer not in answer, "the error contains the token")
        env.client.revoke_token(token.id)
        env.expect_error(lambda: create(text), Code.UNAUTHENTICATED)
        require(text not in env.daemon.log, "the log contains the token")
    return message


def slow_clients() -> str:
    """1,000 clients that send half a request and then nothing"""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, 8192), hard))
    connections: list[socket.socket] = []
    try:
        with shared_daemon() as env, env.expect_unchanged():
            head = f"POST {LIST} HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n{{".encode()
            for number in range(SLOW_CLIENTS):
                connections.append(env.connect())
                connections[-1].sendall(head[: 10 if number % 2 else len(head)])
            for number in range(20):
                status, reply = env.http_request(LIST, b"{}")
                require(
                    status == 200, f"call {number} with slow clients connected: {status} {reply}"
                )
            open_count = env.descriptors()
            require(
                open_count > SLOW_CLIENTS,
                f"only {open_count} descriptors: the connections were not accepted",
            )
            for item in connections:
                item.close()
    finally:
        for item in connections:
            item.close()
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
