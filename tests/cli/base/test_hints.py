"""The hint after an error depends on the error's cause, not only on its code."""

from __future__ import annotations

import pytest

from blixard.model.errors import BlixardError, Code, Reason
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode

CREATE = ("vm", "create", "web1", "--image", "tiny-debian:1", "--no-wait")
FETCH = ("image", "import", "https://images.example/d.qcow2", "--name", "deb", "--version", "2")


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (FETCH, BlixardError(Code.NOT_FOUND, "the server answered 404", field="url")),
        (FETCH, BlixardError(Code.PERMISSION_DENIED, "the daemon may not read it", field="path")),
        (CREATE, BlixardError(Code.UNAVAILABLE, "no space left for the log")),
        (CREATE, BlixardError(Code.RESOURCE_EXHAUSTED, "the image store is full")),
        (CREATE, BlixardError(Code.ALREADY_EXISTS, "volume data is there", field="volume")),
    ],
)
async def test_self_explanatory_errors_have_no_hint(
    run: Run, cluster: ApiNode, arguments: tuple[str, ...], error: BlixardError
) -> None:
    cluster.scripted = [error] * 5  # the client retries some codes
    result = await run(*arguments)
    assert result.code and error.message in result.err
    assert "hint" not in result.err


@pytest.mark.parametrize(
    ("error", "hint"),
    [
        (
            BlixardError(
                Code.UNAVAILABLE, "not ready: recovering the state", reason=Reason.NOT_READY
            ),
            "blixard status",
        ),
        (
            BlixardError(Code.FAILED_PRECONDITION, "node n2 has not answered", field="node"),
            "blixard cluster status",
        ),
        (
            BlixardError(Code.NOT_FOUND, "no tenant x", field="tenant"),
            "blixard quota list",
        ),
        (
            BlixardError(Code.PERMISSION_DENIED, "token x lacks y", reason=Reason.ROLE_REQUIRED),
            "create a token with the required role: blixard token create",
        ),
    ],
)
async def test_hint_depends_on_the_cause(
    run: Run, cluster: ApiNode, error: BlixardError, hint: str
) -> None:
    cluster.scripted = [error] * 5
    assert (await run(*CREATE)).err.endswith(f"\nhint: {hint}\n")


async def test_a_refused_token_on_the_socket_is_first_replaced(run: Run, cluster: ApiNode) -> None:
    token = (await run("token", "create", "--name", "ci", "--role", "viewer")).out.strip()
    await run("token", "revoke", "ci", "--yes")
    hint = (await run("vm", "list", "--token", token)).err.partition("hint: ")[2]
    assert hint.index("token create") < hint.index("as an administrator") < hint.index("unset")
