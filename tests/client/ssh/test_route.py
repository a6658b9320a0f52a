"""Parsing the output of `ssh -G` into a route."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.client.grammar import read
from blixard.client.ssh.route import parse_route, route_to
from blixard.model.errors import BlixardError
from tests.support.ssh.ssh_home import SshHome

SSH_OUTPUT = """\
user anna
hostname 10.0.0.1
port 2222
identitiesonly yes
identityfile /keys/a
identityfile /keys/b
globalknownhostsfile /etc/known
userknownhostsfile /home/anna/known /home/anna/known2
proxyjump bob@gate:2200,inner
proxycommand nc %h %p
"""


def test_every_option_is_parsed() -> None:
    route = parse_route(SSH_OUTPUT, read("ssh://node1"))
    assert (route.user, route.host, route.port) == ("anna", "10.0.0.1", 2222)
    assert (str(route), route.known_as) == ("anna@10.0.0.1:2222", ("10.0.0.1", 2222))
    assert (route.identities, route.identities_only) == ((Path("/keys/a"), Path("/keys/b")), True)
    assert [path.name for path in route.known_hosts] == ["known", "known2", "known"]
    assert [str(hop) for hop in route.jumps] == ["ssh://bob@gate:2200", "ssh://inner"]
    assert route.command == "nc 10.0.0.1 2222"


def test_a_proxy_command_is_expanded_in_one_pass() -> None:
    options = "hostname fe80::1%p1\nport 22\nuser anna\nproxycommand go %%h %%%p %h %r 100%%\n"
    assert parse_route(options, read("ssh://node1")).command == "go %h %22 fe80::1%p1 anna 100%"


def test_host_key_alias_ignores_the_port() -> None:
    route = parse_route(f"{SSH_OUTPUT}hostkeyalias cluster\n", read("ssh://node1"))
    assert route.known_as == ("cluster", 22)


def test_route_comes_from_the_address_when_openssh_is_missing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    route = route_to(read("ssh://anna@node1:2222"))
    assert (str(route), route.command, route.jumps) == ("anna@node1:2222", "", ())
    assert Path("~/.ssh/known_hosts").expanduser() in route.known_hosts


def test_invalid_ssh_configuration_is_reported(home: SshHome) -> None:
    home.write("Porrt 22")
    with pytest.raises(BlixardError, match="porrt") as caught:
        route_to(read("ssh://node1"))
    assert caught.value.field == "endpoint"
