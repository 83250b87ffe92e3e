package client

import (
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
)

// minPooled is the smallest message that is worth a large buffer of gRPC's pool.
const minPooled = 256 << 10

// segmentCodec is gRPC's codec for protobuf, but small messages get buffers of their own size.
// Every stream of a host may have one waiting, and gRPC's default pool would give 1 MiB to each
// message above 32 KiB.
type segmentCodec struct{ encoding.CodecV2 }

func withSegmentCodec() grpc.CallOption {
	return grpc.ForceCodecV2(segmentCodec{encoding.GetCodecV2(protocodec.Name)})
}

func (c segmentCodec) Marshal(v any) (mem.BufferSlice, error) {
	message, ok := v.(proto.Message)
	if !ok || proto.Size(message) >= minPooled {
		return c.CodecV2.Marshal(v)
	}
	exact, err := proto.Marshal(message)
	return mem.BufferSlice{mem.SliceBuffer(exact)}, err
}
