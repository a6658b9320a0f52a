"""Stores disk images by content hash, imports them, and transfers them between nodes.

An image is a sparse, read-only raw or qcow2 file named after its SHA-256. The image's manifest
lists the digest of every 64 KiB chunk, so that data from other nodes can be verified as it arrives.

Start reading at `blixard.images.store`. An import takes these steps:

1. `ImageStore.begin` reserves space and returns a `blixard.images.importing.upload.Upload`.
2. `Upload.write` passes the bytes to `blixard.images.importing.writer`, which writes and hashes
   them.
3. `Upload.commit` checks size and hashes. `blixard.images.importing.prepare` unpacks or converts
   other formats in a sandbox, and `blixard.images.importing.check` checks the tables of a qcow2
   file.
4. `blixard.images.blobs.publish` flushes the file to disk and hard-links it into the store.

`blixard.images.remote` downloads import sources. `blixard.images.swarm` transfers images between
nodes and runs in the `blixard.images.mover` process. `blixard.images.streaming` lets a guest read
an image during its transfer. `blixard.images.scrub` periodically verifies the stored images.
"""
