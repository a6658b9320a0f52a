"""Endpoint addresses: valid forms, error messages, and keeping secrets out of output."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.client.address import (
    Address,
    Credentials,
    from_environment,
    parse,
    parse_all,
    tls_context,
)
from blixard.model.errors import BlixardError, Code


@pytest.mark.parametrize(
    ("text", "endpoint"),
    [
        ("unix:///run/blixard/api.sock", Address("unix", path="/run/blixard/api.sock")),
        ("grpc+unix:///run/g.sock", Address("grpc+unix", path="/run/g.sock")),
        ("https://demo1:8443", Address("https", host="demo1", port=8443)),
        ("https://Demo1", Address("https", host="demo1", port=8001)),
        ("https://[fd00::1]:8001/", Address("https", host="fd00::1", port=8001)),
        ("https://[fe80::1%eth0]", Address("https", host="fe80::1%eth0", port=8001)),
        ("grpc://10.0.0.1:7001", Address("grpc", host="10.0.0.1", port=7001)),
        ("ssh://node1", Address("ssh", host="node1", path="/run/blixard/api.sock")),
        (
            "ssh://anna@Node1:2222/run/a.sock",
            Address("ssh", user="anna", host="Node1", port=2222, path="/run/a.sock"),
        ),
        ("dns:cluster.example", Address("dns", path="cluster.example")),
        ("dns://[::1]/c.example", Address("dns", path="c.example", host="::1", port=53)),
        ("mdns:", Address("mdns")),
        ("mdns:9C1F-2", Address("mdns", path="9c1f-2")),
    ],
)
def test_valid_addresses_round_trip(text: str, endpoint: Address) -> None:
    assert parse(text) == endpoint
    assert parse(str(endpoint)) == endpoint


def test_several_endpoints_can_be_given_as_one_string_or_a_sequence() -> None:
    found = parse_all("https://a, grpc://b:7,https://a:8001")
    assert [str(address) for address in found] == ["https://a:8001", "grpc://b:7"]
    assert parse_all(["https://a", "grpc://b:7"]) == found
    with pytest.raises(BlixardError, match="expected one endpoint, got 2"):
        parse("https://a,https://b")


@pytest.mark.parametrize(
    ("text", "part"),
    [
        ("", "empty"),
        ("https://a,,https://b", "empty"),
        ("/run/blixard/api.sock", "no scheme"),
        ("demo1:8001", "no scheme"),
        ("ftp://demo1", "unknown scheme, 'ftp'"),
        ("unix://run/blixard/api.sock", "absolute"),
        ("unix://", "absolute"),
        ("unix:///run/a?b", "unprintable"),
        ("http://demo1:8001", "use https://"),
        ("https://", "has no host"),
        ("https://demo 1", "'demo 1' is not a valid host name"),
        ("https://demo1:http", "the port 'http'"),
        ("https://demo1:", "the port ''"),
        ("https://demo1:0", "the port '0'"),
        ("https://demo1:65536", "the port '65536'"),
        ("https://demo1/v1", "'/v1'"),
        ("https://anna@demo1", "contains a user name"),
        ("https://demo1?x=1", "not a valid host name"),
        ("https://fd00::1:8001", "write [fd00::1]:8001 or [fd00::1:8001]"),
        ("https://fd00:::1:x", "not a valid IPv6 address"),
        ("unix:run/api.sock", "absolute"),
        ("HTTP://demo1:8001", "use https://"),
        ("https://[fd00::1", "the brackets"),
        ("https://[demo1]", "the brackets"),
        ("ssh://a b@node1", "not a valid user name"),
        ("ssh://-oProxyCommand=x", "not a valid host name"),
        ("dns:", "'' is not a valid"),
        ("dns://server", "'' is not a valid"),
        ("mdns://server", "'//server' is not a valid cluster ID"),
        ("https://a,https://b:x", "'https://b:x': the port 'x'"),
    ],
)
def test_invalid_address_error_names_the_problem(text: str, part: str) -> None:
    with pytest.raises(BlixardError) as caught:
        parse_all(text)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "endpoint")
    assert part in caught.value.message


@given(st.text(alphabet="htps:/unixdm@[]%,.-0123456789 ab\\"))
def test_any_text_is_parsed_or_raises_a_blixard_error(text: str) -> None:
    try:
        found = parse_all(text)
    except BlixardError as error:
        assert error.field == "endpoint"
    else:
        assert parse_all(",".join(map(str, found))) == found


def test_password_in_an_endpoint_is_not_echoed() -> None:
    for text in ("https://user:hush@demo1:http", "https://user:hu,sh@demo1", "https://hush@demo1"):
        with pytest.raises(BlixardError) as caught:
            parse_all(text)
        assert "hu" not in str(caught.value)


def test_settings_are_read_from_the_environment() -> None:
    environ = {"BLIXARD_ENDPOINT": "https://a", "BLIXARD_TOKEN": "t", "BLIXARD_CA_FILE": "c"}
    assert from_environment(environ) == {"endpoint": "https://a", "token": "t", "ca_file": "c"}


def test_empty_and_unrelated_variables_are_ignored() -> None:
    assert from_environment({"BLIXARD_ENDPOINT": "", "HOME": "/"}) == {}


def test_a_token_is_never_shown() -> None:
    assert "hush" not in repr(Credentials(token="hush"))


@pytest.mark.parametrize("content", [None, "not a certificate"])
def test_an_unusable_ca_file_is_named(tmp_path: Path, content: str | None) -> None:
    path = tmp_path / "ca.crt"
    if content is not None:
        path.write_text(content)
    with pytest.raises(BlixardError) as caught:
        tls_context(Credentials(ca_file=str(path)))
    assert caught.value.field == "ca_file"
    assert str(path) in caught.value.message
