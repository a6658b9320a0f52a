"""Implements VM backup stores: directories of verified, deduplicated chunks.

A chunk is up to 64 KiB of data, named by its BLAKE3 digest. A block list is a chunk with the
digests of 256 consecutive disk blocks. Chunks are stored in pack files, and a manifest names the
block lists of one backup. Start with `blixard.backups.directory` (file layout) and
`blixard.backups.stores` (entry point). See also docs/guides/backups.md.

Writing a backup proceeds as follows:

1. `BackupStores.open_store` starts a thread for the job. A separate process does the file IO
   and the work on the data (`blixard.backups.store_io`).
2. The job takes a lease (`blixard.backups.lease`), which keeps pruning from removing the packs
   that the new backup reuses.
3. `blixard.backups.disk_copy` reads the changed blocks of each disk and updates the block lists.
4. `blixard.backups.chunks` skips chunks that are already stored, and writes the rest to new packs.
5. The manifest follows the packs, so a backup appears only when it is complete.
6. `blixard.backups.hints` records the backup's packs, so that a restore needs no other pack.

`blixard.backups.pruning` frees unused chunks, and `blixard.backups.scrub` looks for damage.
`blixard.backups.cache` and `blixard.backups.references` keep jobs from reading old backups again.
`blixard.backups.cipher` encrypts the stores that have a key. `blixard.backups.browser` reads single
files from a backup, and `blixard.backups.extract` writes a backup to disk images.
`blixard.backups.offsite` copies a store to an S3 bucket.
"""
