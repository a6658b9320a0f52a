"""Access to an existing Ceph cluster through Ceph's own programs. Start with `commands`."""
