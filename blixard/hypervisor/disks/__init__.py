"""Disk files: creating, checking, copying and growing qcow2 images. Start with `overlay`."""
