"""The content-addressed files of the image store: layout, leases and repair."""
