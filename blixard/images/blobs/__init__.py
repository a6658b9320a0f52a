"""The content-addressed files of the image store: layout, locks and repair."""
