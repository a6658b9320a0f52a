"""The program that takes a disk out of compressed files and archives, in the sandbox.

The daemon runs it by `blixard.images.unpacking`. It starts for each import, so it loads little.
"""
