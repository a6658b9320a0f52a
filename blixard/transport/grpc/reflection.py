"""Serves gRPC server reflection, versions v1 and v1alpha.

Both versions have the same messages under different names. grpcio-reflection supports only v1alpha,
so this module registers the v1alpha servicer under both service names.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from typing import Any

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool
from google.rpc import error_details_pb2  # noqa: F401 - lets clients decode error details
from grpc_reflection.v1alpha import reflection, reflection_pb2

from blixard.schema.descriptors import pool

_SERVICE_NAMES = (reflection.SERVICE_NAME, reflection.SERVICE_NAME.replace("v1alpha", "v1"))


def add_reflection(server: Any, services: Iterable[str]) -> None:
    """Add reflection for these services, and for reflection itself, to a grpc.aio server."""
    servicer = reflection.aio.ReflectionServicer((*services, *_SERVICE_NAMES), pool=_Descriptors())
    handler = grpc.stream_stream_rpc_method_handler(
        servicer.ServerReflectionInfo,
        request_deserializer=reflection_pb2.ServerReflectionRequest.FromString,
        response_serializer=reflection_pb2.ServerReflectionResponse.SerializeToString,
    )
    server.add_generic_rpc_handlers(
        [
            grpc.method_handlers_generic_handler(name, {"ServerReflectionInfo": handler})
            for name in _SERVICE_NAMES
        ]
    )


class _Descriptors:
    """The lookups that grpcio-reflection makes, across all descriptor pools.

    Blixard's protobuf types have their own pool. The health and reflection libraries register their
    types in the default pool.
    """

    def FindFileByName(self, name: str) -> Any:  # noqa: N802 - DescriptorPool's name
        """Return a file by name.

        :raises KeyError: if no pool has the file.
        """
        return _find_descriptor("FindFileByName", name)

    def FindFileContainingSymbol(self, symbol: str) -> Any:  # noqa: N802 - as above
        """Return the file that defines a symbol or a method.

        Descriptor pools do not index methods, so a method is looked up through its service.

        :raises KeyError: if no pool has the symbol.
        """
        with suppress(KeyError):
            return _find_descriptor("FindFileContainingSymbol", symbol)
        service, _, method = symbol.rpartition(".")
        return (
            _find_descriptor("FindServiceByName", service)
            .methods_by_name[method]
            .containing_service.file
        )

    def FindMessageTypeByName(self, name: str) -> Any:  # noqa: N802 - as above
        """Return a message type by name.

        :raises KeyError: if no pool has the type.
        """
        return _find_descriptor("FindMessageTypeByName", name)

    def FindExtensionByNumber(self, message: Any, number: int) -> Any:  # noqa: N802 - as above
        """Always raise KeyError: no Blixard message has extensions."""
        raise KeyError(f"{message.full_name} has no extension {number}")

    def FindAllExtensions(self, message: Any) -> list[Any]:  # noqa: N802 - as above
        """Return an empty list: no Blixard message has extensions."""
        return []


def _find_descriptor(lookup: str, name: str) -> Any:
    for known_pool in (pool(), descriptor_pool.Default()):
        with suppress(KeyError):
            return getattr(known_pool, lookup)(name)
    return getattr(_v1_pool(), lookup)(name)


@cache
def _v1_pool() -> descriptor_pool.DescriptorPool:
    """Return a pool with the v1 descriptors, derived from v1alpha."""
    file = descriptor_pb2.FileDescriptorProto.FromString(reflection_pb2.DESCRIPTOR.serialized_pb)
    file.name, file.package = "grpc/reflection/v1/reflection.proto", "grpc.reflection.v1"
    file.ClearField("options")
    for message in file.message_type:
        for field in message.field:
            if field.type_name:
                field.type_name = field.type_name.replace("v1alpha", "v1")
    for method in file.service[0].method:
        method.input_type = method.input_type.replace("v1alpha", "v1")
        method.output_type = method.output_type.replace("v1alpha", "v1")
    v1_pool = descriptor_pool.DescriptorPool()
    v1_pool.Add(file)
    return v1_pool
