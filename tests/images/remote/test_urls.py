from __future__ import annotations

import pytest
from yarl import URL

from blixard.images.remote.urls import parse_url, redact_url, redirect_target
from blixard.model.errors import BlixardError, Code

SECRET = "hunter2"


@pytest.mark.parametrize(
    "text",
    [
        "",
        "disk.raw",
        "//host/disk.raw",
        "file:///etc/passwd",
        "ftp://host/a",
        "gopher://host/a",
        f"https://user:{SECRET}@host/a",
        f"https://{SECRET}@host/a",
        "https://@host/a",
        "https:///a",
        "https://host:0/a",
        "https://host:99999/a",
        "https://host:x/a",
        "https://ho st/a",
        "https://host/a b",
        "https://host/ä",
        "https://host\\@other/a",
        "https://host/a\r\nHost: other",
        "https://[fe80::1%25eth0]/a",
        "https://[::1/a",
        "https://host/" + "a" * 4096,
    ],
)
def test_invalid_url_is_refused_without_echoing_secrets(text: str) -> None:
    with pytest.raises(BlixardError) as caught:
        parse_url(text)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "url")
    assert SECRET not in str(caught.value)


@pytest.mark.parametrize(
    "text",
    [
        "http://host/a.raw",
        "https://cloud.example:8443/a%2Fb/c?sig=%2b%3D&x=1",
        "https://[2001:db8::1]/a",
        "https://10.0.0.1/~a@b",
    ],
)
def test_valid_url_is_kept_unchanged(text: str) -> None:
    assert str(parse_url(text)) == text


def test_the_scheme_may_be_in_capitals_and_a_fragment_is_dropped() -> None:
    assert str(parse_url("HTTPS://host/a#b")) == "https://host/a"


def test_query_is_redacted() -> None:
    assert redact_url(parse_url(f"https://host/a?token={SECRET}")) == "https://host/a"


@pytest.mark.parametrize(
    ("location", "target"),
    [
        ("/b", "https://host/b"),
        ("c?x=1", "https://host/a/c?x=1"),
        ("//other/b", "https://other/b"),
        ("https://other:444/b", "https://other:444/b"),
    ],
)
def test_redirect_is_resolved_against_the_url(location: str, target: str) -> None:
    assert str(redirect_target(URL("https://host/a/b"), location)) == target


@pytest.mark.parametrize(
    "location",
    [
        "http://host/a",
        "file:///etc/passwd",
        f"https://u:{SECRET}@host/",
        "https://h\x00/",
        "https://[::1/",
    ],
)
def test_unsafe_redirect_is_refused(location: str) -> None:
    with pytest.raises(BlixardError) as caught:
        redirect_target(URL(f"https://host/a?token={SECRET}"), location)
    assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "url")
    assert SECRET not in str(caught.value)
