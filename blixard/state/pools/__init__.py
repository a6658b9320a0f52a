"""Rules for storage pools, for the disks in them, and for moving disks between them."""
