package peers

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

const (
	// magic begins every connection between nodes. Its last byte is the version of the greeting. A
	// gRPC connection to the same port begins with 'P'.
	magic = "MUSTERP1"
	// maxGreeting limits the size of PeerHello and PeerWelcome.
	maxGreeting = 8 << 10
	// maxDigests limits the size of PeerDigests.
	maxDigests = 32 << 10
	// greetingTimeout limits the greeting on both sides, so that a silent caller occupies nothing.
	greetingTimeout = 2 * time.Second
)

// refusedError is another node's reason to refuse a connection.
type refusedError struct{ reason string }

func (e *refusedError) Error() string { return e.reason }

// checkSize returns an error for a message that is longer than its kind allows.
func checkSize(m proto.Message, bytes uint64) error {
	limit := uint64(maxGreeting)
	if _, ok := m.(*musterv1.PeerDigests); ok {
		limit = maxDigests
	}
	if bytes > limit {
		return fmt.Errorf("message of %d bytes exceeds the limit of %d", bytes, limit)
	}
	return nil
}

// writeFrame writes prefix, the length of the message, and the message.
func writeFrame(w io.Writer, prefix string, m proto.Message) error {
	body, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	if err := checkSize(m, uint64(len(body))); err != nil {
		return err
	}
	frame := binary.BigEndian.AppendUint32([]byte(prefix), uint32(len(body)))
	_, err = w.Write(append(frame, body...))
	return err
}

// readFrame reads one message and nothing more, since Raft's messages may follow.
func readFrame(r io.Reader, m proto.Message) error {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return err
	}
	length := binary.BigEndian.Uint32(head[:])
	if err := checkSize(m, uint64(length)); err != nil {
		return err
	}
	body := make([]byte, length)
	if _, err := io.ReadFull(r, body); err != nil {
		return err
	}
	return proto.Unmarshal(body, m)
}

// readHello reads the greeting of a caller.
func readHello(r io.Reader) (*musterv1.PeerHello, error) {
	begin := make([]byte, len(magic))
	if _, err := io.ReadFull(r, begin); err != nil {
		return nil, err
	}
	if string(begin) != magic {
		return nil, fmt.Errorf("connection begins with %q, not with %q: no Muster node, or an unknown version", begin, magic)
	}
	hello := &musterv1.PeerHello{}
	return hello, readFrame(r, hello)
}

// greet dials an address and exchanges greetings. The caller closes the connection, which has no
// deadline. A refusal is a *refusedError and comes with the welcome.
func greet(ctx context.Context, dial func(context.Context, string) (net.Conn, error), address string, hello *musterv1.PeerHello) (net.Conn, *musterv1.PeerWelcome, error) {
	ctx, cancel := context.WithTimeout(ctx, greetingTimeout)
	defer cancel()
	c, err := dial(ctx, address)
	if err != nil {
		return nil, nil, err
	}
	// The end of ctx interrupts reads and writes. If that has begun, the connection is unusable.
	stop := context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Unix(1, 0)) })
	welcome := &musterv1.PeerWelcome{}
	err = writeFrame(c, magic, hello)
	if err == nil {
		err = readFrame(c, welcome)
	}
	if !stop() && err == nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("greet %s: %w", address, err), c.Close())
	}
	if reason := welcome.GetError(); reason != "" {
		_ = c.Close()
		return nil, welcome, &refusedError{reason}
	}
	return c, welcome, nil
}
