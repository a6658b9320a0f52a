"""Provides the file operations and file formats that several layers share.

`blixard.fileio.sync` makes directory entries durable. `blixard.fileio.sparse` reads and writes
files with holes. `blixard.fileio.qcow2` parses the header of a qcow2 image, and
`blixard.fileio.nbd` defines the wire format of NBD. `blixard.fileio.descriptors` closes file
descriptors. Functions that take a path or a file descriptor are blocking and can raise OSError.
Each caller translates that error.

For example, a sparse copy iterates over `data_extents` of the source, passes each range to
`write_all`, calls fsync on the new file, and then calls `sync_directory` on the file's directory.
"""
