"""What a reply's head means, case by case."""

from __future__ import annotations

import pytest
from multidict import CIMultiDict

from blixard.images.remote.replies import Body, Position, Redirect, Retry, classify_response
from blixard.model.errors import BlixardError, Code

START = Position()
HASHED = Position(verified=True)
HALF = Position(offset=50, total=100, etag='"a"')
REST = "bytes 50-99/100"


def seen(status: int, at: Position, **headers: str) -> Body | Redirect | Retry:
    named = {name.replace("_", "-"): text for name, text in headers.items()}
    return classify_response(status, CIMultiDict(named), at)


def test_what_is_asked_for() -> None:
    everything = {"Accept-Encoding": "identity"}
    assert START.request_headers() == everything
    assert Position(offset=5, total=9).request_headers() == everything  # nothing proves the rest
    assert HALF.request_headers() == everything | {"Range": "bytes=50-", "If-Range": '"a"'}
    hashed = Position(offset=5, verified=True)
    assert hashed.request_headers() == everything | {"Range": "bytes=5-"}


def test_the_whole_file() -> None:
    found = seen(200, START, content_length="7", etag='"x"')
    assert found == Body(position=Position(total=7, etag='"x"'))
    weak = seen(200, START, content_length="7", etag='W/"x"')
    assert weak == Body(position=Position(total=7))
    assert seen(200, HALF, content_length="9") == Body(position=Position(total=9))


def test_a_file_of_unknown_length_needs_a_hash() -> None:
    for headers in ({}, {"content_length": "5", "transfer_encoding": "chunked"}):
        assert seen(200, HASHED, **headers) == Body(position=HASHED)
        with pytest.raises(BlixardError) as caught:
            seen(200, START, **headers)
        assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "sha256")


@pytest.mark.parametrize("length", ["50", None])
def test_the_rest(length: str | None) -> None:
    headers = {"content_range": REST} | ({} if length is None else {"content_length": length})
    assert seen(206, HALF, **headers) == Body(position=HALF)
    assert seen(206, HALF, **headers, etag='"a"') == Body(position=HALF)
    shorter = seen(206, HALF, content_range="bytes 50-60/100")
    assert shorter == Body(position=HALF)


@pytest.mark.parametrize(
    "headers",
    [
        {},
        {"content_range": "bytes 49-99/100"},
        {"content_range": "bytes 51-99/100"},
        {"content_range": "bytes 50-49/100"},
        {"content_range": "bytes 50-100/100"},
        {"content_range": "bytes 50-199/200"},
        {"content_range": "bytes 50-99/1000000000000000000000"},
        {"content_range": "octets 50-99/100"},
        {"content_range": REST, "content_length": "51"},
        {"content_range": REST, "etag": '"b"'},
    ],
)
def test_a_wrong_rest_is_not_joined(headers: dict[str, str]) -> None:
    found = seen(206, HALF, **headers)
    assert isinstance(found, Retry) and found.restart


def test_redirects_and_what_may_pass() -> None:
    assert seen(307, START, location="/b") == Redirect("/b")
    for status in (429, 500, 503):
        found = seen(status, HALF)
        assert isinstance(found, Retry) and not found.restart
    gone = seen(416, HALF)
    assert isinstance(gone, Retry) and gone.restart


@pytest.mark.parametrize(
    ("status", "headers", "code"),
    [
        (404, {}, Code.NOT_FOUND),
        (410, {}, Code.NOT_FOUND),
        (401, {}, Code.FAILED_PRECONDITION),
        (204, {}, Code.FAILED_PRECONDITION),
        (302, {}, Code.FAILED_PRECONDITION),
        (304, {}, Code.FAILED_PRECONDITION),
        (416, {}, Code.FAILED_PRECONDITION),
        (206, {"content_range": "bytes 0-9/10"}, Code.FAILED_PRECONDITION),
        (200, {"content_length": "9", "content_encoding": "gzip"}, Code.FAILED_PRECONDITION),
        (200, {"content_length": "-9"}, Code.FAILED_PRECONDITION),
        (200, {"content_length": "9, 9"}, Code.FAILED_PRECONDITION),
    ],
)
def test_final_refusals(status: int, headers: dict[str, str], code: Code) -> None:
    with pytest.raises(BlixardError) as caught:
        seen(status, START, **headers)
    assert (caught.value.code, caught.value.field) == (code, "url")
