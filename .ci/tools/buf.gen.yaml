# Both plugins are built from the pinned modfile beside this file and found on PATH; see .ci/tools.mk.
version: v2
plugins:
  - local: protoc-gen-go
    out: .
    opt: module=muster
  - local: protoc-gen-go-grpc
    out: .
    opt: module=muster
