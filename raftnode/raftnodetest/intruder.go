package raftnodetest

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Intruder connects to nodes in the name of any server.
type Intruder struct {
	Network *Network
	Cluster string // id
	As, To  string // server ids
}

// Greet sends a greeting and reads the welcome.
func (i Intruder) Greet(ctx context.Context, address string, p musterv1.PeerHello_Purpose) (net.Conn, *musterv1.PeerWelcome, error) {
	conn, err := i.Network.Dialer("intruder")(ctx, address)
	if err != nil {
		return nil, nil, err
	}
	hello, err := proto.Marshal(&musterv1.PeerHello{Purpose: p, ClusterId: i.Cluster, ServerId: i.As, Name: i.As[:2], TargetServerId: i.To})
	if err != nil {
		return nil, nil, err
	}
	frame := binary.BigEndian.AppendUint32([]byte("MUSTERP1"), uint32(len(hello)))
	if _, err := conn.Write(append(frame, hello...)); err != nil {
		return nil, nil, err
	}
	var length uint32
	if err := binary.Read(conn, binary.BigEndian, &length); err != nil {
		return nil, nil, err
	}
	answer := make([]byte, length)
	if _, err := io.ReadFull(conn, answer); err != nil {
		return nil, nil, err
	}
	w := &musterv1.PeerWelcome{}
	return conn, w, proto.Unmarshal(answer, w)
}

// Transport returns a transport that sends Raft messages.
func (i Intruder) Transport() *raft.NetworkTransport {
	silent := NewNetwork().Listen("intruder")
	return raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: intruderStreams{silent, i}, MaxPool: 1, Timeout: time.Second, Logger: hclog.NewNullLogger(), MsgpackUseNewTimeFormat: true,
	})
}

type intruderStreams struct {
	net.Listener
	Intruder
}

func (s intruderStreams) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn, w, err := s.Greet(ctx, string(address), musterv1.PeerHello_PURPOSE_RAFT)
	if err != nil {
		return nil, err
	}
	if w.GetError() != "" {
		return nil, errors.Join(errors.New(w.GetError()), conn.Close())
	}
	return conn, nil
}
