"""Emulated BMCs: sushy-tools' Redfish emulator, tied to the power of hosts that a test controls.

    hosts = {"node1": HostPower(is_on=..., power_off=...)}      # or lab_power(lab, "node1")
    with RedfishEmulator("127.0.0.1", hosts) as bmcs:           # in a lab: the bridge's address
        client.set_node_bmc("node1", bmcs.settings("node1"), password=PASSWORD)
        bmcs.fault = Fault.SILENT

Each host needs the setting ``node.hardware_id = system_uuid(NAME)``. The emulator runs in threads
of this process. sushy-tools keeps its application in a global, so only one emulator can run at a
time.
"""

from __future__ import annotations

import base64
import ipaddress
import logging
import ssl
import tempfile
import threading
from collections.abc import Callable, Iterable, Mapping
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from pathlib import Path
from typing import Any, NamedTuple, Self
from unittest.mock import patch
from uuid import NAMESPACE_DNS, uuid5

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from sushy_tools.emulator import main as sushy
from sushy_tools.emulator.resources.systems.fakedriver import FakeDriver
from werkzeug.serving import make_server

from blixard.model.replicated.bmc import BmcSettings
from blixard.security.certificates import certificate_pem, key_pem, new_key
from tests.support.clusters.lab import Lab

USERNAME = "blixard"
PASSWORD = 'emulated "bmc" #password'


class HostPower(NamedTuple):
    """The power supply of one host. Both functions are called in the emulator's threads."""

    is_on: Callable[[], bool]
    power_off: Callable[[], object]


class Fault(StrEnum):
    """How the BMCs misbehave."""

    NONE = "none"
    SILENT = "silent"  # accepts connections and never responds
    CONFLICT = "conflict"  # answers every command with status 409, and does nothing
    CONFLICT_BUT_OFF = "conflict_but_off"  # cuts the power, and still answers with status 409
    OTHER_HOST = "other_host"  # the address now leads to the BMC of another host that is off


def system_uuid(name: str) -> str:
    """Return the UUID that the BMC of a host reports."""
    return str(uuid5(NAMESPACE_DNS, f"{name}.bmc.invalid"))


def lab_power(lab: Lab, host: str) -> HostPower:
    """Return the power supply of a lab host."""
    return HostPower(
        is_on=lambda: lab.status()[host].split()[2] != "off",
        power_off=lambda: lab("kill", host),
    )


class RedfishEmulator:
    """A context manager that serves one Redfish system for each host, with TLS and a login.

    :param address: a local IP address, on loopback or on a network that the test has created.
    """

    def __init__(self, address: str, hosts: Mapping[str, HostPower]) -> None:
        self.address, self.port = address, 0
        self.fault = Fault.NONE
        self.power_commands: list[str] = []
        """The hosts that a client has tried to power off, in order."""
        self._hosts = {system_uuid(name): (name, power) for name, power in hosts.items()}
        self._closed = threading.Event()
        self._stack = ExitStack()
        self.certificate_pem = ""

    def settings(self, host: str, *, power_off: bool = False) -> BmcSettings:
        """Return the settings for the BMC of a host."""
        return BmcSettings(
            address=self.address,
            port=self.port,
            username=USERNAME,
            system_uri=f"/redfish/v1/Systems/{system_uuid(host)}",
            ca_certificate=self.certificate_pem,
            power_off=power_off,
        )

    def __enter__(self) -> Self:
        logging.getLogger("werkzeug").setLevel(logging.ERROR)
        directory = Path(self._stack.enter_context(tempfile.TemporaryDirectory()))
        sushy.app.config["SUSHY_EMULATOR_STATE_DIR"] = str(directory)
        sushy.app.config["SUSHY_EMULATOR_FEATURE_SET"] = "minimum"
        # The application caches drivers that use the state directory of an earlier emulator.
        self._stack.enter_context(patch.object(sushy.app, "_cache", {}, create=True))
        self._stack.enter_context(patch.object(type(sushy.app), "systems", self._driver()))
        server = make_server(
            self.address, 0, self._serve, threaded=True, ssl_context=self._tls(directory)
        )
        self.port = server.port
        thread = threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True)
        thread.start()
        for close in (thread.join, server.shutdown, self._closed.set):
            self._stack.callback(close)
        return self

    def __exit__(self, *_exc: object) -> None:
        self._stack.close()

    def _driver(self) -> Any:
        """Return sushy-tools' fake driver, with the power state taken from the hosts."""
        sushy.app.config["SUSHY_EMULATOR_FAKE_SYSTEMS"] = [
            {"uuid": uuid, "name": name, "nics": []} for uuid, (name, _) in self._hosts.items()
        ]
        driver = FakeDriver.initialize(sushy.app.config, sushy.app.logger)()
        own_uuid = driver.uuid
        driver.uuid = lambda identity: (
            system_uuid("other") if self.fault is Fault.OTHER_HOST else own_uuid(identity)
        )
        driver.get_power_state = lambda uuid: (
            "On" if self.fault is not Fault.OTHER_HOST and self._hosts[uuid][1].is_on() else "Off"
        )
        driver.set_power_state = self._set_power_state
        return driver

    def _set_power_state(self, uuid: str, reset_type: str) -> None:
        assert reset_type == "ForceOff"
        name, power = self._hosts[uuid]
        self.power_commands.append(name)
        if self.fault in {Fault.NONE, Fault.CONFLICT_BUT_OFF}:
            power.power_off()
        if self.fault in {Fault.CONFLICT, Fault.CONFLICT_BUT_OFF}:
            raise sushy.error.FishyError("the command conflicts with the power state", code=409)

    def _serve(self, environment: dict[str, Any], start_response: Any) -> Iterable[bytes]:
        if self.fault is Fault.SILENT:
            self._closed.wait()
            start_response("503 Service Unavailable", [])
            return []
        login = base64.b64encode(f"{USERNAME}:{PASSWORD}".encode()).decode()
        if environment.get("HTTP_AUTHORIZATION") != f"Basic {login}":
            start_response("401 Unauthorized", [("Content-Type", "application/json")])
            return [b"{}"]
        response: Iterable[bytes] = sushy.app(environment, start_response)
        return response

    def _tls(self, directory: Path) -> ssl.SSLContext:
        """Return a context with a self-signed certificate, as most BMCs have."""
        key, now = new_key(), datetime.now(UTC)
        name = x509.Name.from_rfc4514_string("CN=emulated BMC")
        address = x509.IPAddress(ipaddress.ip_address(self.address))
        certificate = (
            x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
            .not_valid_before(now - timedelta(days=1))
            .not_valid_after(now + timedelta(days=1))
            .add_extension(x509.SubjectAlternativeName([address]), critical=False)
            .sign(key, hashes.SHA256())
        )
        self.certificate_pem = certificate_pem(certificate).decode()
        (directory / "bmc.pem").write_bytes(certificate_pem(certificate) + key_pem(key))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(directory / "bmc.pem")
        return context
