"""Copies the backups of a store to an S3 bucket, and prunes the bucket.

A bucket has the layout of a store, and its IO process (`blixard.backups.store_io.s3`) serves it
like a directory. Listing, verifying and restoring therefore need no code for buckets. Only writing
differs, because S3 has no rename with which a lease could fence a writer.

Start with `copying`. `bucket` opens a bucket and writes objects, `source` reads the store,
`pruning` deletes packs, `last_check` tells whether anything has changed, and `cluster_state` stores
backups of the cluster state. The design is explained in
docs/design/backups.md#off-site-copies.
"""
