"""Rules for replicas, old disks and split brains."""
