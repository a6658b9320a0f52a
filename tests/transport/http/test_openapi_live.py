"""A live daemon against its own API document: drawn requests, right and wrong ones.

What is asked: no defect (status 500), only statuses and bodies that the document declares, wrong
requests refused, right ones not refused for their syntax, nothing without a token.
"""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
import requests
import schemathesis
from hypothesis import HealthCheck, Phase, settings
from schemathesis.specs.openapi import checks as openapi_checks

from blixard.client import Client
from blixard.model.cluster import Role
from blixard.schema.methods import METHODS, Kind
from blixard.transport.http import openapi
from tests.support.programs.daemon import DaemonProcess, scratch_directory

pytestmark = pytest.mark.slow

WAITING_SECONDS, OTHER_SECONDS = "0.2", "300"
"""Deadline of calls that wait for what never comes, and of those that end by themselves."""
DRAWS = 12
NO_LINE = {"error": {"code": "internal", "message": "", "field": "", "retry_after": None}}
"""Stands for a stream without a line, which has nothing to judge."""
LEGITIMATE = {
    "WaitVm": "deadline_exceeded",
    "ReadVmConsole": "deadline_exceeded",
    "WatchImageTransfers": "deadline_exceeded",
    "UploadVmImage": "resource_exhausted",  # a declared size that no disk holds
}


DIALLING = (
    "VmImageService/FetchVmImage",
    "NodeService/EnterCluster",
    "ClusterService/JoinCluster",
    "MemberService/LocateMember",
)
"""By these a daemon calls an address of the request, and one that is drawn may be somebody's."""


def document() -> dict:
    """The document without its header parameters: each call here brings its own timeout.

    And without upgrades: whoever draws requests does not speak WebSocket. What the document says
    of a text's content and of a stream's lines stands where the drawer looks for it; and `null`,
    which is no body, is not drawn as a wrong one.
    """
    whole = openapi.document()
    for method in DIALLING:
        del whole["paths"][f"/v1/{method}"]
    upgrades = [
        path
        for path, operations in whole["paths"].items()
        if any("101" in operation["responses"] for operation in operations.values())
    ]
    assert len(upgrades) == sum(method.kind is Kind.BIDIRECTIONAL for method in METHODS)
    for path in upgrades:
        del whole["paths"][path]
    for path in whole["paths"].values():
        for operation in path.values():
            declared = operation.get("parameters", [])
            operation["parameters"] = [one for one in declared if "$ref" not in one]
            for one in operation["parameters"]:
                text = one.pop("schema")
                one["content"] = {text["contentMediaType"]: {"schema": text["contentSchema"]}}
            content = operation["responses"]["200"]["content"]
            if lines := content.get("application/x-ndjson"):
                lines["schema"] = lines.pop("x-blixard-line")
                del content["application/octet-stream"]
    set_long_limits_apart(whole)
    return whole


def set_long_limits_apart(part: object) -> None:
    """The drawer folds a length into the pattern beside it. For 64 KiB that takes half a second to
    compile, hundreds of times over.
    """
    if isinstance(part, dict):
        if "pattern" in part and part.get("maxLength", 0) > 255:
            part["allOf"] = [{"pattern": part.pop("pattern")}]
        part = list(part.values())
    if isinstance(part, list):
        for one in part:
            set_long_limits_apart(one)


schema = schemathesis.openapi.from_dict(document())


@schema.hook
def filter_case(ctx, case) -> bool:
    return case.body is not None


CHECKS = [
    openapi_checks.status_code_conformance,
    openapi_checks.content_type_conformance,
    openapi_checks.response_schema_conformance,
    openapi_checks.negative_data_rejection,
    openapi_checks.unsupported_method,
    openapi_checks.allow_header_conformance,
    openapi_checks.ignored_auth,
]


@schemathesis.deserializer("application/x-ndjson")
def last_line(ctx, response) -> object:
    """The schema is a line's: every line must be JSON; the last is the one that may be an error."""
    lines = [json.loads(line) for line in response.content.splitlines()]
    return lines[-1] if lines else NO_LINE


class Live:
    """A daemon with a token for everything, and a connection to it."""

    def __init__(self, daemon: DaemonProcess) -> None:
        with Client(daemon.endpoint) as client:
            token = client.create_token("schemathesis", Role.ADMIN)
        self.daemon = daemon
        self.session = requests.Session()
        self.token = token

    def headers(self, method: str) -> dict[str, str]:
        """Of a call of that method."""
        waits = LEGITIMATE.get(method) == "deadline_exceeded"
        return {
            "Authorization": f"Bearer {self.token}",
            "Blixard-Timeout": WAITING_SECONDS if waits else OTHER_SECONDS,
        }


@pytest.fixture(scope="module")
def live() -> Iterator[Live]:
    with scratch_directory() as root:
        daemon = DaemonProcess(root)
        try:
            daemon.start()
            yield Live(daemon)
            assert daemon.stop() == 0
            assert not [e for e in daemon.events if e.get("level") == "error"], daemon.log
        finally:
            daemon.close()


def no_defect(ctx, response, case) -> None:
    """5xx only where the daemon says what is the matter, and never for a defect of its own."""
    if response.status_code >= 500:
        code = response.json()["error"]["code"]
        method = case.path.rpartition("/")[2]
        assert code == LEGITIMATE.get(method), response.text


@schema.parametrize()
@settings(
    max_examples=DRAWS,
    deadline=None,
    derandomize=True,
    phases=[Phase.explicit, Phase.generate],
    suppress_health_check=list(HealthCheck),
)
def test_daemon_does_what_the_document_says(case, live: Live) -> None:
    case.call_and_validate(
        base_url=f"https://localhost:{live.daemon.https_endpoint.rpartition(':')[2]}",
        session=live.session,
        verify=live.daemon.ca_file,
        headers=live.headers(case.path.rpartition("/")[2]),
        checks=[*CHECKS, no_defect],
    )
