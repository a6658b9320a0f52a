"""Classification of HTTP responses by their status and headers."""

from __future__ import annotations

import pytest
from multidict import CIMultiDict

from blixard.images.remote.replies import Body, Position, Redirect, Retry, classify_response
from blixard.model.errors import BlixardError, Code

START = Position()
HASHED = Position(verified=True)
HALF = Position(offset=50, total=100, etag='"a"')
REST = "bytes 50-99/100"


def classify(status: int, at: Position, **headers: str) -> Body | Redirect | Retry:
    named = {name.replace("_", "-"): text for name, text in headers.items()}
    return classify_response(status, CIMultiDict(named), at)


def test_request_headers_depend_on_the_position() -> None:
    everything = {"Accept-Encoding": "identity"}
    assert START.request_headers() == everything
    # No ETag or hash to validate a range.
    assert Position(offset=5, total=9).request_headers() == everything
    assert HALF.request_headers() == everything | {"Range": "bytes=50-", "If-Range": '"a"'}
    hashed = Position(offset=5, verified=True)
    assert hashed.request_headers() == everything | {"Range": "bytes=5-"}


def test_status_200_starts_from_the_beginning() -> None:
    found = classify(200, START, content_length="7", etag='"x"')
    assert found == Body(position=Position(total=7, etag='"x"'))
    weak = classify(200, START, content_length="7", etag='W/"x"')
    assert weak == Body(position=Position(total=7))
    assert classify(200, HALF, content_length="9") == Body(position=Position(total=9))


def test_a_file_of_unknown_length_needs_a_hash() -> None:
    for headers in ({}, {"content_length": "5", "transfer_encoding": "chunked"}):
        assert classify(200, HASHED, **headers) == Body(position=HASHED)
        with pytest.raises(BlixardError) as caught:
            classify(200, START, **headers)
        assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "sha256")


@pytest.mark.parametrize("length", ["50", None])
def test_matching_range_response_continues_the_download(length: str | None) -> None:
    headers = {"content_range": REST} | ({} if length is None else {"content_length": length})
    assert classify(206, HALF, **headers) == Body(position=HALF)
    assert classify(206, HALF, **headers, etag='"a"') == Body(position=HALF)
    shorter = classify(206, HALF, content_range="bytes 50-60/100")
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
def test_mismatching_range_response_restarts_the_download(headers: dict[str, str]) -> None:
    found = classify(206, HALF, **headers)
    assert isinstance(found, Retry) and found.restart


def test_redirects_and_retryable_statuses_are_recognized() -> None:
    assert classify(307, START, location="/b") == Redirect("/b")
    for status in (429, 500, 503):
        found = classify(status, HALF)
        assert isinstance(found, Retry) and not found.restart
    gone = classify(416, HALF)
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
def test_permanent_failures_raise(status: int, headers: dict[str, str], code: Code) -> None:
    with pytest.raises(BlixardError) as caught:
        classify(status, START, **headers)
    assert (caught.value.code, caught.value.field) == (code, "url")
