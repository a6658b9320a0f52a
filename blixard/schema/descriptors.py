"""Loads the compiled descriptors and message classes of the protobuf package blixard.v1.

``descriptors.binpb`` is a FileDescriptorSet that scripts/compile-schema builds from ``proto/``. A
test recompiles the file and compares the result. No generated Python code is needed.
"""

from __future__ import annotations

from functools import cache
from importlib import resources

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.descriptor import Descriptor
from google.protobuf.message import Message

PACKAGE = "blixard.v1"


@cache
def file_set() -> descriptor_pb2.FileDescriptorSet:
    """Return the compiled FileDescriptorSet."""
    data = resources.files("blixard.schema").joinpath("descriptors.binpb").read_bytes()
    return descriptor_pb2.FileDescriptorSet.FromString(data)


@cache
def pool() -> descriptor_pool.DescriptorPool:
    """Return a private descriptor pool, which avoids name collisions in the process-wide pool."""
    private_pool = descriptor_pool.DescriptorPool()
    for file in file_set().file:
        private_pool.Add(file)
    return private_pool


def descriptor(name: str) -> Descriptor:
    """Return the descriptor of message `name`.

    :raises KeyError: if the message does not exist.
    """
    return pool().FindMessageTypeByName(f"{PACKAGE}.{name}")


@cache
def message_class(name: str) -> type[Message]:
    """Return the class of message `name` in blixard.v1."""
    return message_factory.GetMessageClass(descriptor(name))
