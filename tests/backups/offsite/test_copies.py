"""What a run copies, keeps and repairs, and how a bucket behaves as a store."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from blixard.backups import packs
from blixard.backups.keys import load_cipher
from blixard.client import Client
from blixard.model.errors import BlixardError
from blixard.model.offsite import OffsiteCopySpec, OffsiteState
from blixard.model.schedule import Retention
from tests.backups.offsite.conftest import PRUNE_IN_EACH_RUN, Sites
from tests.support.network.faulty_http_proxy import faulty_proxy
from tests.support.programs.command import run_command
from tests.support.security.certificates import certificates
from tests.support.storage.s3 import SECRET_KEY, Bucket
from tests.support.vm.backups import BLOCK, seeded_bytes, store_files
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]


def problems(client: Client) -> list[str]:
    return [p.detail for p in client.problems().problems if p.subject == "offsite-copy/offsite"]


def test_the_bucket_has_its_own_retention_and_frees_its_space(endpoint: str, sites: Sites) -> None:
    bucket = Bucket(endpoint)
    site = sites(bucket, prelude=PRUNE_IN_EACH_RUN)
    site.set_up(keep=Retention(last=2))
    backups = [site.back_up(0, blocks=20)]
    site.copy()
    first_packs, local_packs = bucket.object_keys("packs"), store_files(site.store, "packs")
    backups.append(site.back_up(1, blocks=16))
    site.copy()
    site.client.delete_vm_backups([backups[0].id])
    assert not local_packs[0].exists(), "the store has moved the remaining chunks to a new pack"
    assert site.copy().uploaded_bytes == 0
    assert site.verify() == {backup.id: "" for backup in backups}

    for seed in range(2, 6):
        backups.append(site.back_up(seed))
        assert site.copy().deleted_backups == 1
    assert site.verify() == {backup.id: "" for backup in backups[-2:]}
    assert first_packs[0] not in bucket.object_keys("packs"), "the mostly unused pack was replaced"
    assert site.copy().copied_backups == 0, "expired backups of the store are not copied again"
    site.client.restore_vm("web1", store="offsite", new_name="back")
    assert site.disks("back") == site.disks()


def test_chunks_are_copied_in_their_stored_form_and_in_the_order_of_the_disk(
    endpoint: str, sites: Sites, tmp_path: Path
) -> None:
    bucket, block_count = Bucket(endpoint), 400  # two block lists in one pack
    site = sites(bucket)
    site.set_up()
    site.back_up(0, blocks=block_count)
    site.copy()
    (key,), (local_pack,) = bucket.object_keys("packs"), store_files(site.store, "packs")
    pack, cipher = bucket.read(key), load_cipher(tmp_path / "key")
    trailer = pack[-packs.TRAILER.size :]
    table = pack[: -len(trailer)][-packs.table_bytes(trailer, len(pack), cipher) :]
    entries = packs.decode_table(Path(key).name, table, trailer, len(pack), cipher)
    disk = seeded_bytes((0, "root"), block_count * BLOCK)
    digests = [cipher.digest(disk[at : at + BLOCK]) for at in range(0, len(disk), BLOCK)]
    copied = [entry for entry in entries if entry.digest in digests]
    assert [entry.digest for entry in copied] == digests
    # Encrypting the chunk again would have chosen another nonce.
    assert pack[copied[0].offset :][: copied[0].length] in local_pack.read_bytes()


@pytest.mark.parametrize("is_missing", [False, True])
def test_the_next_run_repairs_a_backup_that_verify_found_damaged(
    endpoint: str, sites: Sites, is_missing: bool
) -> None:
    bucket = Bucket(endpoint)
    site = sites(bucket)
    site.set_up()
    backup = site.back_up(1)
    site.copy()
    (pack,) = bucket.object_keys("packs")
    if is_missing:
        bucket.s3.delete_object(Bucket=bucket.name, Key=pack)
    else:
        bucket.write(pack, bytes(BLOCK) + bucket.read(pack)[BLOCK:])
    assert site.verify()[backup.id]
    assert site.client.vm_backups(store="offsite")[0].damage
    site.copy()
    assert not site.client.vm_backups(store="offsite")[0].damage
    assert site.verify() == {backup.id: ""}


def test_a_damaged_backup_is_not_copied_and_displaces_no_intact_backup(
    endpoint: str, sites: Sites
) -> None:
    site = sites(Bucket(endpoint))
    site.set_up(keep=Retention(last=1))
    intact = site.back_up(1)
    site.copy()
    older_packs = store_files(site.store, "packs")
    damaged = site.back_up(2)
    (pack,) = set(store_files(site.store, "packs")) - set(older_packs)
    pack.write_bytes(bytes(BLOCK) + pack.read_bytes()[BLOCK:])
    with pytest.raises(BlixardError, match=f"backup {damaged.id} of web1 in nas has chunks"):
        site.copy()
    assert site.verify() == {intact.id: ""}


def test_uploads_keep_to_the_rate_limit(endpoint: str, sites: Sites) -> None:
    site = sites(Bucket(endpoint))
    site.set_up(rate_mib=1)
    site.back_up(1, blocks=64)
    begun = time.monotonic()
    uploaded_mib = site.copy().uploaded_bytes / 2**20
    assert time.monotonic() - begun >= uploaded_mib > 4


def test_a_failed_run_is_a_problem_until_a_run_succeeds(
    endpoint: str, sites: Sites, tmp_path: Path
) -> None:
    bucket = Bucket(endpoint)
    site = sites(bucket)
    site.set_up()
    bucket.write_file(tmp_path / "offsite.toml", secret_access_key="mistyped-secret")
    site.change(paused=False)
    (detail,) = wait_until(lambda: problems(site.client))
    assert "in the bucket file" in detail
    assert site.client.offsite_copies()[0].state is OffsiteState.FAILED
    bucket.write_file(tmp_path / "offsite.toml")
    site.copy()
    assert not problems(site.client)
    assert "mistyped-secret" not in site.daemon.log
    assert SECRET_KEY not in site.daemon.log


def test_a_bucket_takes_no_backups_and_is_not_the_default_store(
    endpoint: str, sites: Sites, tmp_path: Path
) -> None:
    site = sites(Bucket(endpoint))
    site.set_up()
    backup = site.back_up(1)
    assert backup.store == "nas"
    assert [store.name for store in site.client.vm_backup_stores().stores] == ["nas"]
    with pytest.raises(BlixardError, match="receives only off-site copies"):
        site.client.backup_vm("web1", store="offsite")
    site.copy()
    command = f"vm backup extract {tmp_path}/offsite.toml web1 --key {tmp_path}/key --to"
    extracted = run_command(*command.split(), str(tmp_path / "out"))
    assert extracted.returncode == 0, extracted.stderr
    volume = (tmp_path / "out" / "volume-data.raw").read_bytes()
    assert volume[:BLOCK] == seeded_bytes((1, "volume"))
    assert site.client.delete_vm_backups([backup.id], store="offsite").deleted == (backup.id,)
    assert site.verify() == {}


def test_nothing_leaves_an_encrypted_store_or_the_cluster_state_unencrypted(
    endpoint: str, sites: Sites, tmp_path: Path
) -> None:
    site = sites(Bucket(endpoint), **{"backup.keys": f"nas={tmp_path}/key"})
    with pytest.raises(BlixardError, match="but bucket offsite has key none"):
        site.set_up()
    plain = sites(Bucket(endpoint), name="plain", **{"backup.keys": ""})
    plain.set_up(allow_unencrypted=True)
    backup = plain.back_up(1)
    plain.copy()
    assert plain.verify() == {backup.id: ""}
    with pytest.raises(BlixardError, match="only to an encrypted bucket"):
        plain.client.set_offsite_copy(OffsiteCopySpec("offsite", cluster_state=True))


def test_an_https_endpoint_must_have_a_trusted_certificate(
    endpoint: str, sites: Sites, tmp_path: Path
) -> None:
    bucket = Bucket(endpoint)
    site = sites(bucket)
    (tmp_path / "ca.pem").write_bytes(certificates().ca)
    with faulty_proxy(bucket.port, certificates().server_context()) as proxy:
        file = tmp_path / "offsite.toml"
        bucket.write_file(file, endpoint=proxy.endpoint)
        with pytest.raises(BlixardError, match="certificate verify failed"):
            site.client.init_vm_backup_store("offsite")
        bucket.write_file(file, endpoint=proxy.endpoint, ca_file=str(tmp_path / "ca.pem"))
        site.set_up()
        backup = site.back_up(1)
        site.copy()
        assert site.verify() == {backup.id: ""}
