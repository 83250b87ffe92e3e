package server

import (
	"context"
	"fmt"

	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"
)

// maxUnread bounds the bytes of responses that clients have not read, over all connections. A page
// of a View has at most 3 MiB, so forty can be in flight.
const maxUnread = 128 << 20

// codec is gRPC's codec for protobuf with the limits of this package.
type codec struct{ encoding.CodecV2 }

func newCodec() codec { return codec{encoding.GetCodecV2(protocodec.Name)} }

// streamMessage is a message of a stream. A large one is only decoded when it is its turn.
type streamMessage struct {
	message any
	stream  *limitedStream
}

// response is a message that counts as unread until gRPC has written it.
type response struct {
	message any
	to      *conn
}

func (c codec) Unmarshal(data mem.BufferSlice, v any) error {
	switch m := v.(type) {
	case *request:
		m.arrived(data)
		return nil
	case *streamMessage:
		if n := data.Len(); n > maxRequest && !m.stream.flat {
			if err := m.stream.waitTurn(n); err != nil {
				return err
			}
		}
		v = m.message
	}
	return decode(data, v)
}

// decode drops the fields that this binary does not know, so that a client cannot store bytes that
// no limit counts. This also holds for requests that are forwarded, so a new field has no effect
// before all nodes know it.
func decode(data mem.BufferSlice, v any) error {
	m, ok := v.(proto.Message)
	if !ok {
		return fmt.Errorf("decode a request: %T is not a protobuf message", v)
	}
	b := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer b.Free()
	return proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(b.ReadOnlyData(), m)
}

func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	m, ok := v.(*response)
	if !ok {
		return c.CodecV2.Marshal(v)
	}
	exact, err := encode(m.message)
	if err != nil || mem.IsBelowBufferPoolingThreshold(len(exact)) { // a small response costs less than its stream
		return mem.BufferSlice{mem.SliceBuffer(exact)}, err
	}
	m.to.s.unread.add(m.to, len(exact))
	return mem.BufferSlice{mem.NewBuffer(&exact, writtenPool{conn: m.to})}, nil
}

// encoded is a message that a call has encoded while it had its seat.
type encoded = []byte

func encode(v any) (encoded, error) {
	switch m := v.(type) {
	case encoded:
		return m, nil
	case proto.Message:
		return proto.Marshal(m) // a buffer of gRPC's pool may be thirty times as large as its content
	}
	return nil, fmt.Errorf("encode a response: %T is not a protobuf message", v)
}

// writtenPool learns that gRPC has written a response when it gets the buffer back.
type writtenPool struct {
	mem.NopBufferPool
	conn *conn
}

func (p writtenPool) Put(b *[]byte) { p.conn.s.unread.add(p.conn, -len(*b)) }

// connOf returns the connection of a call.
func connOf(ctx context.Context) *conn {
	if c, ok := ctx.Value(webCallKey{}).(*conn); ok {
		return c
	}
	p, _ := peer.FromContext(ctx)
	return p.Addr.(*remote).conn
}
