"""Implements the sandboxed program that extracts a disk from compressed files and archives.

The daemon runs the program through `blixard.images.importing.unpack`. A new process starts for each
import, so this package imports few modules. Start reading at `blixard.images.unpacker.searching`.
"""
