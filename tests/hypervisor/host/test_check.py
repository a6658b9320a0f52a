from __future__ import annotations

import msgspec
import pytest
from hypothesis import given

from blixard.hypervisor.contract.backend import Domain, Nic
from blixard.hypervisor.host.check import check_directory, check_domain, check_uuid
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.values import DIRECTORY, UUID, domains, example_domain


@given(domains())
def test_valid_domains_are_accepted(domain: Domain):
    check_domain(domain)


def with_overlay(**changes: object) -> Domain:
    domain = example_domain()
    return msgspec.structs.replace(
        domain, overlay=msgspec.structs.replace(domain.overlay, **changes)
    )


def with_seed(**changes: object) -> Domain:
    domain = example_domain()
    assert domain.seed is not None
    return msgspec.structs.replace(domain, seed=msgspec.structs.replace(domain.seed, **changes))


@pytest.mark.parametrize(
    ("domain", "field"),
    [
        (example_domain(uuid=UUID.upper()), "uuid"),
        (example_domain(uuid=UUID + "\n"), "uuid"),
        (example_domain(name=""), "name"),
        (example_domain(name="-x"), "name"),
        (example_domain(name="a" * 64), "name"),
        (example_domain(name="a\n"), "name"),
        (example_domain(name="ä"), "name"),
        (example_domain(vcpus=0), "vcpus"),
        (example_domain(memory_mib=-1), "memory_mib"),
        (example_domain(revision=-1), "revision"),
        (example_domain(directory="relative"), "directory"),
        (example_domain(directory="/var"), "directory"),
        (example_domain(directory="/a/../b"), "directory"),
        (example_domain(directory="//a/b"), "directory"),
        (example_domain(directory=DIRECTORY + "/"), "directory"),
        (example_domain(directory=DIRECTORY + "\n"), "directory"),
        (example_domain(console_log="/etc/passwd"), "console_log"),
        (example_domain(console_log=f"{DIRECTORY}/deeper/log"), "console_log"),
        (example_domain(console_log=f"{DIRECTORY}/root.qcow2"), "overlay.path"),
        (with_overlay(path="/etc/shadow"), "overlay.path"),
        (with_overlay(base_path=f"{DIRECTORY}/base"), "overlay.base_path"),
        (with_overlay(base_path="base"), "overlay.base_path"),
        (with_overlay(base_format="vmdk"), "overlay.base_format"),
        (with_overlay(size_bytes=0), "overlay.size_bytes"),
        (with_overlay(size_bytes=1000), "overlay.size_bytes"),
        (with_seed(path="/etc/seed"), "seed.path"),
        (with_seed(path=f"{DIRECTORY}/console.log"), "overlay.path"),
        (with_seed(user_data="\ud800"), "seed.user_data"),
        (example_domain(nics=(Nic(mac="52:54:00:12:34"),)), "nics.0.mac"),
        (example_domain(nics=(Nic(mac="53:54:00:12:34:56"),)), "nics.0.mac"),
        (
            example_domain(nics=(Nic(mac="52:54:00:12:34:56", network="nat", address="x"),)),
            "nics.0.address",
        ),
        (
            example_domain(
                nics=(Nic(mac="52:54:00:12:34:56"), Nic(mac="52:54:00:12:34:57", network="br0"))
            ),
            "nics.1.network",
        ),
    ],
)
def test_each_invalid_value_names_its_field(domain: Domain, field: str):
    with pytest.raises(BlixardError) as caught:
        check_domain(domain)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, field)


def test_unencodable_secret_is_not_included_in_the_error():
    with pytest.raises(BlixardError) as caught:
        check_domain(with_seed(user_data="hunter2\ud800"))
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize("directory", ["", "/", "/home", ".", "/a/b/", "/a/./b", "a/b/c"])
def test_unsafe_directories_are_refused(directory: str):
    with pytest.raises(BlixardError):
        check_directory(directory)


def test_valid_values_are_returned_unchanged():
    assert check_uuid(UUID) == UUID
    assert str(check_directory(DIRECTORY)) == DIRECTORY
