"""Defines the public API schema, blixard.v1, and converts between its messages and model types.

Start with `blixard.schema.methods`, the table of all RPC methods. The messages are defined in the
.proto files under ``proto/``, and `blixard.schema.descriptors` loads their compiled form.
`blixard.schema.json_schema` generates the schemas for the OpenAPI document.

A gRPC call uses this package as follows:

1. The method's row in `blixard.schema.methods` gives the request and reply types, the required
   permission and the node that must handle the call.
2. `blixard.schema.convert.decode` parses the protobuf bytes into a Struct of `blixard.model`.
3. The handler in `blixard.services` returns a reply Struct.
4. `blixard.schema.convert.encode` serializes the reply as protobuf.
"""
