"""Loading the configuration: accepted values, error messages and the precedence of sources."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import pytest

from blixard.config.keys import KEYS, to_toml
from blixard.config.loader import ConfigError, LoadedSettings, load
from blixard.model.errors import Code

ORIGINAL_EXAMPLE = """\
[transport]
mode = "dual"

[transport.grpc]
bind_address = "0.0.0.0:7001"
max_message_size = 4194304

[transport.iroh]
enabled = true
home_relay = "https://relay.example"
alpn_protocols = ["blixard/vm/1", "blixard/vm-image/1"]

[transport.strategy]
prefer_iroh_for = ["health", "status", "monitoring", "vm_ops", "vm_images"]
raft_transport = "always_grpc"
fallback_to_grpc = true

[p2p]
enable_image_sharing = true
image_cache_dir = "/var/lib/blixard/images"
max_cache_size_gb = 100
"""


def load_settings(
    path: Path | None = None,
    env: Mapping[str, str] | None = None,
    flags: Mapping[str, str] | None = None,
    host_name: str = "Host-7.example.org",
) -> LoadedSettings:
    return load(path, env or {}, flags or {}, host_name=lambda: host_name)


def problems(
    path: Path | None = None,
    env: Mapping[str, str] | None = None,
    flags: Mapping[str, str] | None = None,
    host_name: str = "host-7",
) -> tuple[str, ...]:
    with pytest.raises(ConfigError) as caught:
        load_settings(path, env, flags, host_name)
    assert caught.value.code is Code.INVALID_ARGUMENT
    assert str(caught.value) == "\n".join(caught.value.problems)
    return caught.value.problems


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "blixard.toml"


def test_defaults_are_derived_from_host_name_and_directories() -> None:
    result = load_settings(flags={"node.run_dir": "/run/x/", "node.data_dir": "/srv/x"})
    settings = result.settings
    assert settings.node.name == "host-7"
    assert settings.transport.grpc.unix_socket == "/run/x/grpc.sock"
    assert settings.transport.http.unix_socket == "/run/x/api.sock"
    assert settings.p2p.image_cache_dir == "/srv/x/images"
    assert result.sources == {"node.run_dir": "command line", "node.data_dir": "command line"}
    assert result.warnings == ()


def test_explicit_values_override_derived_defaults() -> None:
    settings = load_settings(
        flags={
            "node.name": "n1",
            "transport.grpc.unix_socket": "/a.sock",
            "p2p.image_cache_dir": "/b",
        }
    ).settings
    assert settings.node.name == "n1"
    assert settings.transport.grpc.unix_socket == "/a.sock"
    assert settings.p2p.image_cache_dir == "/b"


def test_example_of_the_original_project_loads_verbatim(file: Path) -> None:
    file.write_text(ORIGINAL_EXAMPLE)
    result = load_settings(file)
    transport, p2p = result.settings.transport, result.settings.p2p
    assert transport.mode == "dual"
    assert transport.grpc.bind_address == "0.0.0.0:7001"
    assert transport.grpc.max_message_size == 4194304
    assert transport.iroh.enabled is True
    assert transport.iroh.home_relay == "https://relay.example"
    assert transport.iroh.alpn_protocols == ("blixard/vm/1", "blixard/vm-image/1")
    assert transport.strategy.prefer_iroh_for == (
        *("health", "status", "monitoring"),
        *("vm_ops", "vm_images"),
    )
    assert transport.strategy.raft_transport == "always_grpc"
    assert transport.strategy.fallback_to_grpc is True
    assert p2p.enable_image_sharing is True
    assert p2p.image_cache_dir == "/var/lib/blixard/images"
    assert p2p.max_cache_size_gb == 100
    assert transport.iroh.relays == ("https://relay.example",)
    assert result.warnings == ()


def test_iroh_mode_with_iroh_disabled_is_rejected(file: Path) -> None:
    file.write_text('[transport]\nmode = "iroh"\niroh.enabled = false')
    (problem,) = problems(file)
    assert "disables all transports" in problem


def test_supported_values_cause_no_warning(file: Path) -> None:
    file.write_text(
        '[transport]\nmode = "grpc"\niroh.enabled = false\nstrategy.raft_transport = "always_grpc"'
    )
    assert load_settings(file).warnings == ()


def test_flags_win_over_environment_over_file_over_default(file: Path) -> None:
    file.write_text("[consensus]\nsnapshot_every_entries = 1\nresult_window_seconds = 61\n")
    env = {"BLIXARD_CONSENSUS_SNAPSHOT_EVERY_ENTRIES": "2", "BLIXARD_VM_STOP_TIMEOUT_SECONDS": "7"}
    result = load_settings(file, env, {"consensus.snapshot_every_entries": "3"})
    assert result.settings.consensus.snapshot_every_entries == 3
    assert result.settings.consensus.result_window_seconds == 61
    assert result.settings.vm.stop_timeout_seconds == 7
    assert result.settings.log.level == "info"
    assert result.sources == {
        "consensus.snapshot_every_entries": "command line",
        "consensus.result_window_seconds": f"{file}",
        "vm.stop_timeout_seconds": "environment BLIXARD_VM_STOP_TIMEOUT_SECONDS",
    }
    assert load_settings(file, env).settings.consensus.snapshot_every_entries == 2
    assert load_settings(file).settings.consensus.snapshot_every_entries == 1


def test_all_problems_are_reported_at_once_with_their_lines(file: Path) -> None:
    file.write_text(
        """\
[transport.grpc]
bind_adress = "0.0.0.0:7001"
max_message_size = "big"

[transprot]
mode = "grpc"

[vm]
backend = "libvrt"
stop_timeout_seconds = 0
[node]
labels = { rack = 1 }
bind_address = "x:1"
"""
    )
    found = problems(
        file, {"BLIXARD_LOG_LEVEL": "loud"}, {"log.fromat": "json", "node.labels.a": "b"}
    )
    assert found == (
        f"{file}: transport.grpc.bind_adress: unknown key; did you mean bind_address?",
        f"{file}: transport.grpc.max_message_size: expected an integer from 4096 to 1073741824 "
        "(bytes): 'big' is not a size: write it like 512MiB or 2GiB",
        f"{file}: transprot: unknown key; did you mean transport?",
        f'{file}: vm.backend: expected one of "fake", "libvirt", got "libvrt"; '
        'did you mean "libvirt"?',
        f"{file}: vm.stop_timeout_seconds: expected an integer from 1 to 86400 (seconds), got 0",
        f"{file}: node.labels: expected a table of strings, each a printable string of at most "
        "63 characters, got {rack = 1}",
        f"{file}: node.bind_address: unknown key; known: data_dir, event_loop, group, "
        "hardware_id, ignored_checks, labels, name, run_dir, witness",
        "environment BLIXARD_LOG_LEVEL: log.level: expected one of "
        '"debug", "error", "info", "warning", got "loud"',
        "command line: log.fromat: unknown key; did you mean format?",
        "command line: node.labels.a: set the complete table at once: "
        "node.labels=key=value,key=value",
    )


def test_unknown_table_error_lists_the_known_tables(file: Path) -> None:
    file.write_text("")
    found = problems(file, {}, {"transport.quic.bind_address": "x:1", "transport.grcp.port": "1"})
    assert found == (
        "command line: transport.quic.bind_address: unknown table transport.quic; "
        "known: grpc, http, iroh, mode, strategy, trusted_proxies",
        "command line: transport.grcp.port: unknown table transport.grcp; did you mean grpc?",
    )


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("transport.mode", "1"),
        ("transport.mode", "[1]"),
        ("transport.iroh.enabled", "1"),
        ("transport.iroh.enabled", '"truly"'),
        ("transport.iroh.alpn_protocols", '"a"'),
        ("transport.iroh.alpn_protocols", '["a", 1]'),
        ("transport.iroh.alpn_protocols", '[""]'),
        ("transport.iroh.home_relay", '"ftp://x"'),
        ("transport.iroh.home_relay", '"https://"'),
        ("transport.strategy.prefer_iroh_for", '["vms"]'),
        ("consensus.snapshot_every_entries", "true"),
        ("consensus.snapshot_every_entries", "1.0"),
        ("consensus.snapshot_every_entries", "1979-05-27"),
        ("p2p.max_cache_size_gb", "1048577"),
        ("node.name", '"Node"'),
        ("node.name", '"a\\n"'),
        ("node.name", f'"{"a" * 64}"'),
        ("node.data_dir", '"var/lib"'),
        ("node.data_dir", '"/var/../etc"'),
        ("node.data_dir", '""'),
        ("node.group", '"a b"'),
        ("node.labels", '{ "a b" = "c" }'),
        ("node.labels", '"rack"'),
        ("images.import_dirs", '["images"]'),
        ("tls.extra_names", '["a b"]'),
        ("tls.extra_names", '["10.0.0.256"]'),
        ("vm.libvirt_uri", '"system"'),
        ("transport.grpc", "1"),
    ],
)
def test_a_value_of_another_type_or_form_is_refused(file: Path, key: str, value: str) -> None:
    file.write_text(f"\n{key} = {value}\n")
    (found,) = problems(file)
    assert found.startswith(f"{file}: {key}: expected ")


@pytest.mark.parametrize(
    "address", ["127.0.0.1:0", "[::]:65535", "[fe80::1%eth0]:1", "localhost:1", "a-b.example:22"]
)
def test_valid_bind_addresses_are_accepted(address: str) -> None:
    settings = load_settings(flags={"transport.grpc.bind_address": address}).settings
    assert settings.transport.grpc.bind_address == address


@pytest.mark.parametrize(
    "address",
    [
        "",
        "7001",
        ":7001",
        "::1:7001",
        "[::1]",
        "[1.2.3.4]:1",
        "h:65536",
        "h:-1",
        "h:",
        "h:٣",
        "1.2.3:1",
    ],
)
def test_invalid_bind_addresses_are_rejected(address: str) -> None:
    (found,) = problems(flags={"transport.grpc.bind_address": address})
    assert "expected host:port" in found


def test_environment_values_of_every_type_are_parsed() -> None:
    settings = load_settings(
        env={
            "BLIXARD_TRANSPORT_GRPC_BIND_ADDRESS": "127.0.0.1:1",
            "BLIXARD_IMAGES_IMPORT_DIRS": "/a, /b",
            "BLIXARD_TRANSPORT_IROH_ALPN_PROTOCOLS": "",
            "BLIXARD_NODE_LABELS": "rack=a1, zone=",
            "BLIXARD_TRANSPORT_STRATEGY_FALLBACK_TO_GRPC": "False",
            "BLIXARD_P2P_MAX_CACHE_SIZE_GB": "5",
        }
    ).settings
    assert settings.transport.grpc.bind_address == "127.0.0.1:1"
    assert settings.images.import_dirs == ("/a", "/b")
    assert settings.transport.iroh.alpn_protocols == ()
    assert settings.node.labels == {"rack": "a1", "zone": ""}
    assert settings.transport.strategy.fallback_to_grpc is False
    assert settings.p2p.max_cache_size_gb == 5


@pytest.mark.parametrize(
    ("key", "text"),
    [
        ("p2p.max_cache_size_gb", "1_0"),
        ("p2p.max_cache_size_gb", "1 1"),
        ("p2p.max_cache_size_gb", "9" * 5000),
        ("transport.iroh.enabled", "maybe"),
        ("node.labels", "rack"),
        ("node.labels", "rack=a,rack=b"),
        ("images.import_dirs", "/a,,/b"),
    ],
)
def test_text_that_does_not_parse_is_refused(key: str, text: str) -> None:
    (found,) = problems(flags={key: text})
    assert found.startswith(f"command line: {key}: expected ")
    assert len(found) < 300


def test_labels_in_a_file_may_be_written_as_in_a_flag(file: Path) -> None:
    file.write_text('[node]\nlabels = "rack=a1, zone=b"\n')
    assert load(file, {}, {}).settings.node.labels == {"rack": "a1", "zone": "b"}


def test_short_variables_work_and_must_not_conflict_with_long_ones() -> None:
    assert load_settings(env={"BLIXARD_DATA_DIR": "/d"}).settings.node.data_dir == "/d"
    assert load_settings(env={"BLIXARD_NODE_NAME": "n9"}).settings.node.name == "n9"
    assert (
        load_settings(env={"BLIXARD_GRPC_BIND": "h:1"}).settings.transport.grpc.bind_address
        == "h:1"
    )
    same = {"BLIXARD_DATA_DIR": "/d", "BLIXARD_NODE_DATA_DIR": "/d"}
    assert load_settings(env=same).settings.node.data_dir == "/d"
    assert problems(env=same | {"BLIXARD_DATA_DIR": "/e"}) == (
        "environment BLIXARD_NODE_DATA_DIR: node.data_dir: "
        "conflicts with environment BLIXARD_DATA_DIR",
    )


def test_client_variables_are_ignored_and_misspellings_cause_a_warning() -> None:
    result = load_settings(
        env={
            "BLIXARD_ENDPOINT": "https://h:8001",
            "BLIXARD_TOKEN": "blx_secret",
            "BLIXARD_CA_FILE": "/ca.pem",
            "BLIXARD_CONFIG": "/c.toml",
            "BLIXARD_OF_SOMEBODY_ELSE": "x",
            "BLIXARD_TRANSPORT_GRPC_BIND": "h:1",
            "BLIXARD_DATADIR": "/x",
            "PATH": "/bin",
        }
    )
    assert result.sources == {}
    assert result.warnings == (
        "environment BLIXARD_DATADIR: not a setting, ignored; did you mean BLIXARD_DATA_DIR?",
        "environment BLIXARD_TRANSPORT_GRPC_BIND: not a setting, ignored; "
        "did you mean BLIXARD_TRANSPORT_GRPC_BIND_ADDRESS?",
    )


@pytest.mark.parametrize(
    ("content", "where"),
    [
        (b"[node]\nname = \n", ":2:8: "),
        (b"[node\n", ":1:6: "),
        (b"a", ":1:2: "),
        (b"[node]\nname = 'a", ":2:10: "),
        (b"a = 1\n\xff\n", ":2: not UTF-8 text"),
        (b"a = " + b"[" * 5000 + b"]" * 5000, ": nested too deeply"),
    ],
)
def test_syntax_errors_include_their_position(file: Path, content: bytes, where: str) -> None:
    file.write_bytes(content)
    (found,) = problems(file)
    assert found.startswith(f"{file}{where}")


def test_a_file_that_cannot_be_read_is_named(tmp_path: Path) -> None:
    missing = tmp_path / "none.toml"
    assert problems(missing) == (f"{missing}: cannot be read: No such file or directory",)
    assert problems(tmp_path) == (f"{tmp_path}: cannot be read: Is a directory",)


def test_quoted_key_with_a_dot_is_not_treated_as_a_path(file: Path) -> None:
    file.write_text('"log.level" = "debug"\n')
    (found,) = problems(file)
    assert found.startswith(f'{file}: "log.level": unknown key')


@pytest.mark.parametrize(
    ("grpc", "http", "clash"),
    [
        ("0.0.0.0:1", "127.0.0.1:1", True),
        ("[::]:1", "0.0.0.0:1", True),
        ("10.0.0.1:1", "10.0.0.1:1", True),
        ("10.0.0.1:1", "10.0.0.2:1", False),
        ("0.0.0.0:0", "0.0.0.0:0", False),
        ("0.0.0.0:1", "0.0.0.0:2", False),
    ],
)
def test_listeners_must_not_share_an_address(grpc: str, http: str, clash: bool) -> None:
    flags = {"transport.grpc.bind_address": grpc, "transport.http.bind_address": http}
    if clash:
        (found,) = problems(flags=flags)
        assert found.startswith("command line: transport.http.bind_address: ")
    else:
        load_settings(flags=flags)


def test_socket_paths_must_fit_and_differ() -> None:
    longest = "/" + "r" * (107 - len("/grpc.sock") - 1)
    load_settings(flags={"node.run_dir": longest})
    found = problems(flags={"node.run_dir": longest + "r"})
    assert [text.split(": ")[1] for text in found] == ["transport.grpc.unix_socket"]
    flags = {"transport.grpc.unix_socket": "/s", "transport.http.unix_socket": "/s"}
    assert "the same path" in problems(flags=flags)[0]


@pytest.mark.parametrize(
    ("url", "good"),
    [
        ("https://etcd1.example.org:2379", True),
        ("https://[2001:db8::1]:2379", True),
        ("http://127.0.0.1:2379", True),
        ("http://localhost:2379", True),
        ("http://[::1]:2379", True),
        ("http://10.0.0.1:2379", False),  # without TLS, an eavesdropper could become administrator
        ("https://etcd1.example.org", False),
        ("https://etcd1.example.org:2379/v3", False),
        ("https://user:secret@etcd1.example.org:2379", False),
        ("127.0.0.1:2379", False),
    ],
)
def test_remote_etcd_requires_tls(url: str, good: bool) -> None:
    flags = {"consensus.etcd.endpoints": url}
    if good:
        assert load_settings(flags=flags).settings.consensus.etcd.endpoints == (url,)
    else:
        (found,) = problems(flags=flags)
        assert "https://HOST:2379" in found


def test_etcd_credentials_must_be_set_in_pairs() -> None:
    for flags in ({"consensus.etcd.user": "u"}, {"consensus.etcd.key_file": "/k"}):
        (found,) = problems(flags=flags)
        assert "set both, or neither" in found
    load_settings(flags={"consensus.etcd.user": "u", "consensus.etcd.password_file": "/p"})


OIDC = {"oidc.issuer": "https://sso.example/realm", "oidc.client_id": "b", "oidc.groups": "a=admin"}


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ({"oidc.issuer": "http://sso.example"}, "expected an https URL"),
        ({"oidc.client_id": ""}, "requires oidc.client_id"),
        ({"oidc.groups": ""}, "oidc.groups: must not be empty"),
        ({"oidc.groups": "a=root"}, "GROUP=ROLE"),
        ({"ui.url": "http://localhost"}, "expected an https URL"),
        ({"tls.certificate_file": "/c"}, "requires tls.key_file"),
    ],
)
def test_incomplete_settings_of_the_web_ui_are_refused(flags: dict[str, str], message: str) -> None:
    load_settings(flags=OIDC)
    (found,) = problems(flags=OIDC | flags)
    assert message in found


def test_invalid_value_causes_no_follow_up_error_about_its_default() -> None:
    found = problems(
        flags={"transport.grpc.bind_address": "x", "transport.http.bind_address": "h:7001"}
    )
    assert len(found) == 1


def test_node_name_is_required_if_the_host_name_is_not_a_valid_node_name() -> None:
    (found,) = problems(host_name="my_host.example")
    assert found.startswith("defaults: node.name: ")
    assert "set node.name" in found
    assert load_settings(flags={"node.name": "n1"}, host_name="my_host").settings.node.name == "n1"


def test_each_network_has_its_own_table(file: Path) -> None:
    file.write_text('[networks.lan]\nbridge = "br0"\n\n[networks.dmz]\nbridge = "br-dmz.7"\n')
    networks = load_settings(file).settings.networks
    assert {name: network.bridge for name, network in networks.items()} == {
        "lan": "br0",
        "dmz": "br-dmz.7",
    }
    for given in ({"env": {"BLIXARD_NETWORKS": "lan=br1"}}, {"flags": {"networks": "lan=br1"}}):
        networks = load_settings(file, **given).settings.networks
        assert {name: network.bridge for name, network in networks.items()} == {"lan": "br1"}
    assert load_settings().settings.networks == {}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('[networks.user]\nbridge = "br0"\n', "user: this name belongs to a built-in network"),
        ('[networks.nat]\nbridge = "br0"\n', "nat: this name belongs to a built-in network"),
        ('[networks.LAN]\nbridge = "br0"\n', "LAN: not a valid network name: 1 to 32"),
        ('[networks."a b"]\nbridge = "br0"\n', "'a b': not a valid network name"),
        ('[networks.lan]\nbrigde = "br0"\n', "lan: unknown key 'brigde'; known: bridge"),
        ("[networks.lan]\n", 'lan: expected bridge = "br0"'),
        ("[networks.lan]\nbridge = 7\n", 'lan: expected bridge = "br0"'),
        ('[networks.lan]\nbridge = "a/b"\n', "lan.bridge: expected the name of a network interf"),
        ('[networks.lan]\nbridge = "sixteen-letters-"\n', "lan.bridge: expected the name"),
        ('networks = "br0"\n', "expected a table of networks"),
        ('[networks]\nlan = "br0"\n', 'lan: expected a table with bridge = "br0"'),
    ],
)
def test_a_bad_network_is_named(file: Path, text: str, message: str) -> None:
    file.write_text(text)
    (found,) = problems(file)
    assert found.startswith(f"{file}: networks: {message}")


@pytest.mark.parametrize(
    "subnet", ["192.168.147.1/24", "192.168.147.0/30", "fd00::/64", "10.0.0.0", "x", ""]
)
def test_subnet_that_is_too_small_or_has_host_bits_is_rejected(subnet: str) -> None:
    (found,) = problems(flags={"vm.nat_subnet": subnet})
    assert "vm.nat_subnet: expected an IPv4 network such as 192.168.147.0/24" in found


def test_unknown_engine_is_rejected_with_the_choices() -> None:
    (found,) = problems(flags={"consensus.engine": "single"})
    assert "consensus.engine" in found
    assert "raft" in found


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"cluster.advertise_address": ""}, "set cluster.advertise_address"),
        ({"cluster.standby_addresses": "192.0.2.1:7002"}, "is listed twice"),
        ({"cluster.standby_addresses": "a:1,b:1,c:1,d:1"}, "list at most 3"),
        ({"cluster.bind_address": "192.0.2.1:7102"}, 'cluster.bind_address to "0.0.0.0:7102"'),
        ({"cluster.standby_addresses": "[2001:db8::1]:7002"}, 'bind_address to "[::]:7002"'),
    ],
)
def test_standby_addresses_must_be_usable(changes: dict[str, str], message: str) -> None:
    flags = {
        "cluster.advertise_address": "192.0.2.1:7002",
        "cluster.standby_addresses": "198.51.100.1:7002",
    }
    assert load_settings(flags=flags).settings.cluster.standby_addresses == ("198.51.100.1:7002",)
    (problem,) = problems(flags=flags | changes)
    assert message in problem


@pytest.mark.parametrize(
    "url",
    [
        "http://svc:hunter2@proxy:3128",
        "svc:hunter2@proxy:3128",
        "http://me@corp:a/b#c hunter2@@[fd00::1",
        "https://svc:hunter2@fd00::1:2379",
        f"debian:13 https://svc:{'hunter2' * 20}@mirror/a.img",
    ],
)
def test_no_rejected_setting_shows_a_password(tmp_path: Path, url: str) -> None:
    file, shown = tmp_path / "blixard.toml", []
    for value in (url, [url], {"a": url}, {url: "a"}, {"a": {"bridge": url}}):
        file.write_text("".join(f"{name} = {to_toml(value)}\n" for name in KEYS))
        shown += problems(file)
    shown += problems(flags=dict.fromkeys(KEYS, url))
    assert not [problem for problem in shown if "hunter2" in problem]
    assert [problem for problem in shown if "images.proxy" in problem and ":[redacted]@" in problem]
