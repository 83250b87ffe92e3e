"""The messages and enums of Muster's gRPC API, under their names in the .proto files.

The classes are made from descriptors at import, because generated code would require certain
versions of protobuf. "make generate" writes the descriptors, api.binpb, and the types, api.pyi.
"""

import pkgutil

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.internal.enum_type_wrapper import EnumTypeWrapper

# A pool of its own avoids conflicts with code that a program has generated from the same files.
_pool = descriptor_pool.DescriptorPool()
_make = getattr(message_factory, "GetMessageClass", None) or message_factory.MessageFactory(_pool).GetPrototype
# The path and the response class of each method, by the name of its request.
_methods = {}


def _class_of(descriptor):
    made = _make(descriptor)
    for nested in descriptor.nested_types:
        setattr(made, nested.name, _class_of(nested))
    return made


def _add(file):
    _pool.Add(file)
    return _pool.FindFileByName(file.name)


def _load(names):
    for file in map(_add, descriptor_pb2.FileDescriptorSet.FromString(pkgutil.get_data(__package__, "api.binpb")).file):
        for name, message in file.message_types_by_name.items():
            names[name] = _class_of(message)
        for name, enum in file.enum_types_by_name.items():
            names[name] = EnumTypeWrapper(enum)
            names.update(names[name].items())
        for service in file.services_by_name.values():
            for method in service.methods:
                _methods[method.input_type.name] = f"/{service.full_name}/{method.name}", names[method.output_type.name]


def _status():
    """Return the part of google.rpc.Status that holds a refusal."""
    file = descriptor_pb2.FileDescriptorProto(name="status.proto", syntax="proto3")
    file.message_type.add(name="Status").field.add(name="details", number=3, type="TYPE_BYTES", label="LABEL_REPEATED")
    return _make(_add(file).message_types_by_name["Status"])


_load(globals())
_Status = _status()
