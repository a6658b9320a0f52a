"""Replicates a VM's disks to other nodes asynchronously, and stores and verifies the replicas.

Start with `blixard.replication.index` (a replica's files) and `blixard.replication.protocol` (the
protocol). The rationale is in docs/design/replication.md#replication.

Replicating one checkpoint proceeds as follows:

1. The replica node (`blixard.replication.receiving`) reports the checkpoint that it has.
2. The VM's node (`blixard.replication.sending`) takes a checkpoint and sends the changed blocks in
   pieces (groups of extents, each with a digest).
3. The replica node verifies each piece. Changes to an existing disk go to a delta file, so an
   interrupted transfer leaves the previous complete replica intact (`blixard.replication.replica`).
4. When all pieces are durable, the replica's index file is replaced atomically. Deltas are merged
   later.

In a failover, `blixard.replication.promotion` makes a replica the VM's own disks, and
`blixard.replication.promoted` verifies their data while the guest runs. The next replica reuses the
blocks that its node already has (`blixard.replication.bases`).

A checkpoint is a point in time of a VM's disks, from which a dirty bitmap tracks changes.
"""
