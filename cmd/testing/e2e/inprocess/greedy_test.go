package inprocess

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"muster/cmd/testing/bulk"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/server"
	"muster/transport/tlsconf"
)

// greedy is a gRPC client that leaves requests unfinished and accepts no responses.
type greedy struct {
	conn    net.Conn
	headers *hpack.Encoder
	block   bytes.Buffer
	stream  uint32        // the call begun last
	ended   chan struct{} // closed with the connection

	mu     sync.Mutex // held to write
	frames *http2.Framer
}

func newGreedy(t *testing.T, c *Cluster, m *Member) *greedy {
	t.Helper()
	return greedyOver(t, c.Handshake(m, "greedy", tlsconf.Client{Protocol: tlsconf.ProtocolCluster, Keys: Root.Keys, Name: tlsconf.RootName("ann", "greedy")}))
}

func greedyOver(t *testing.T, conn net.Conn) *greedy {
	t.Helper()
	t.Cleanup(func() { conn.Close() })
	g := &greedy{conn: conn, frames: http2.NewFramer(conn, conn), ended: make(chan struct{})}
	g.headers = hpack.NewEncoder(&g.block)
	_, err := conn.Write([]byte(http2.ClientPreface))
	require.NoError(t, err)
	require.NoError(t, g.frames.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0}))
	go g.read()
	return g
}

// read answers pings, as any client that lives.
func (g *greedy) read() {
	defer close(g.ended)
	for {
		f, err := g.frames.ReadFrame()
		if err != nil {
			return
		}
		if ping, ok := f.(*http2.PingFrame); ok && !ping.IsAck() {
			g.mu.Lock()
			_ = g.frames.WritePing(true, ping.Data)
			g.mu.Unlock()
		}
	}
}

// begin begins a call, with one more header of a size.
func (g *greedy) begin(method string, more int) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.block.Reset()
	for _, f := range []hpack.HeaderField{
		{Name: ":method", Value: "POST"}, {Name: ":scheme", Value: "http"}, {Name: ":path", Value: method}, {Name: ":authority", Value: "x"},
		{Name: "content-type", Value: "application/grpc"}, {Name: "te", Value: "trailers"}, {Name: "more", Value: strings.Repeat("m", more)},
	} {
		if err := g.headers.WriteField(f); err != nil {
			return err
		}
	}
	g.stream += 2
	piece := g.block.Next(16 << 10)
	err := g.frames.WriteHeaders(http2.HeadersFrameParam{StreamID: g.stream - 1, BlockFragment: piece, EndHeaders: g.block.Len() == 0})
	for err == nil && g.block.Len() > 0 {
		piece = g.block.Next(16 << 10)
		err = g.frames.WriteContinuation(g.stream-1, g.block.Len() == 0, piece)
	}
	return err
}

// send sends bytes in the call begun last.
func (g *greedy) send(b []byte, last bool) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	for more := true; more; more = len(b) > 0 {
		piece := b[:min(len(b), 16<<10)]
		b = b[len(piece):]
		if err := g.frames.WriteData(g.stream-1, last && len(b) == 0, piece); err != nil {
			return err
		}
	}
	return nil
}

func (g *greedy) call(method string, m proto.Message) error {
	b, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	return errors.Join(g.begin(method, 0), g.send(append(messageHead(len(b)), b...), true))
}

// messageHead is what precedes a message of so many bytes.
func messageHead(size int) []byte { return binary.BigEndian.AppendUint32([]byte{0}, uint32(size)) }

// memory is what lives in this process, in bytes.
func memory() int {
	runtime.GC()
	runtime.GC() // what was in pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc + m.StackInuse)
}

// large fills the state until neither a page nor a saved state fits in what gRPC sends ahead.
func large(t *testing.T, c *Cluster) {
	t.Helper()
	joinRanks(t, c, "w", 300, nobody, &musterv1.Label{Key: "long", Value: strings.Repeat("v", 4000)})
}

// TestGreedy_UnfinishedRequests: requests that a client does not finish cost a node a bounded
// amount of memory. Then the node closes this connection and serves others.
func TestGreedy_UnfinishedRequests(t *testing.T) {
	bulk.SkipIfRaced(t)
	const most = 80 << 20 // 32 MiB are allowed; the client, the test and the race detector need the rest
	view := musterv1grpc.SystemService_View_FullMethodName
	for name, tt := range map[string]struct {
		limit string // "": gRPC refuses it
		ask   func(g *greedy) error
		times int
	}{
		"calls without a request": {server.LimitUnfinished, func(g *greedy) error { return g.begin(view, 0) }, 4096},
		"all but the last byte": {server.LimitUnfinished, func(g *greedy) error {
			err := errors.Join(g.begin(view, 0), g.send(messageHead(4<<20), false))
			synctest.Wait() // the server makes room for the message
			return errors.Join(err, g.send(make([]byte, 4<<20-1), false))
		}, 64},
		"calls that go on after the request": {server.LimitUnfinished, func(g *greedy) error {
			return errors.Join(g.begin(view, 0), g.send(append(messageHead(50<<10), make([]byte, 50<<10)...), false))
		}, 4096},
		"headers of 16 MiB": {"", func(g *greedy) error { return g.begin(view, 16<<20) }, 4},
	} {
		t.Run(name, func(t *testing.T) {
			Bubble(t, nil, func(t *testing.T, c *Cluster) {
				leader := c.Leader()
				c.View()
				g := newGreedy(t, c, leader)
				before := memory()
				for i := 0; i < tt.times && tt.ask(g) == nil; i++ {
					if i%(tt.times/4) == 0 {
						require.Less(t, memory()-before, most, "after %d", i)
					}
				}
				synctest.Wait()
				require.Less(t, memory()-before, most)
				<-g.ended
				c.View()
				if tt.limit != "" {
					require.Equal(t, 1.0, scrape(t, c, leader)["muster_limited_total "+tt.limit])
				}
			})
		})
	}
}

// TestGreedy_LateRequest: a request that never ends costs its client the connection, although the
// client answers pings.
func TestGreedy_LateRequest(t *testing.T) {
	LongBubble(t, nil, func(t *testing.T, c *Cluster) {
		leader := c.Leader()
		g := newGreedy(t, c, leader)
		require.NoError(t, g.begin(musterv1grpc.SystemService_View_FullMethodName, 0))
		require.NoError(t, g.send(messageHead(0), false)) // the message is there, and the call goes on
		began := time.Now()
		<-g.ended
		require.Less(t, time.Since(began), time.Minute)
		require.Equal(t, 1.0, scrape(t, c, leader)["muster_limited_total "+server.LimitArrival])
	})
}

// TestGreedy_LargeRequest: a request other than a session's is refused above 128 KiB, before it is
// decoded.
func TestGreedy_LargeRequest(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		_, err := musterv1grpc.NewSystemServiceClient(c.Conn(c.Leader())).View(t.Context(), &musterv1.ViewRequest{PageToken: strings.Repeat("1", 128<<10)})
		require.Equal(t, musterv1.Reason_REASON_INVALID, Reason(err))
		require.ErrorContains(t, err, "at most 131072")
	})
}

// TestGreedy_UnreadAnswers: responses that a client does not read cost a node a bounded amount of
// memory.
func TestGreedy_UnreadAnswers(t *testing.T) {
	bulk.SkipIfRaced(t)
	LongBubble(t, nil, func(t *testing.T, c *Cluster) {
		leader := c.Leader()
		large(t, c)
		g := newGreedy(t, c, leader)
		before := memory()
		for i := 0; i < 200 && g.call(musterv1grpc.SystemService_View_FullMethodName, &musterv1.ViewRequest{}) == nil; i++ {
			synctest.Wait()
		}
		<-g.ended
		time.Sleep(time.Minute) // the runtime keeps the timers of the calls, and with them the answers, until the calls would have ended
		require.Less(t, memory()-before, 64<<20, "it is free again")
		require.Equal(t, 1.0, scrape(t, c, leader)["muster_limited_total "+server.LimitUnread])
		c.View()
	})
}

// TestGreedy_UnreadSaves: few states are saved at once. A save that no client reads ends, and does
// not keep out another client.
func TestGreedy_UnreadSaves(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		leader := c.Leader()
		large(t, c)
		g := newGreedy(t, c, leader)
		for range 1000 {
			require.NoError(t, g.call(musterv1grpc.ClusterService_SaveState_FullMethodName, &musterv1.SaveStateRequest{}))
		}
		time.Sleep(time.Second)
		save := func() error {
			s, err := musterv1grpc.NewClusterServiceClient(c.Conn(leader)).SaveState(Soon(t), &musterv1.SaveStateRequest{})
			require.NoError(t, err)
			_, err = s.Recv()
			return err
		}
		require.NoError(t, save())
		synctest.Wait() // all unread saves end at the same moment
		seen := scrape(t, c, leader)
		require.Equal(t, 4.0, seen["muster_limited_total "+server.LimitReading])
		require.Equal(t, 997.0, seen["muster_limited_total "+server.LimitSaves])
	})
}

// TestGreedy_StalledRestores: a client that begins restores and sends no more does not keep out the
// restore of another one.
func TestGreedy_StalledRestores(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		leader := c.Leader()
		var file bytes.Buffer
		save(t, c.Client(), &file)
		g := newGreedy(t, c, leader)
		begin, err := proto.Marshal(&musterv1.RestoreStateRequest{Meta: &musterv1.RequestMeta{Id: Sixteen("greedy")}, Data: file.Bytes()[:file.Len()/2]})
		require.NoError(t, err)
		for range 2 {
			require.NoError(t, g.begin(musterv1grpc.ClusterService_RestoreState_FullMethodName, 0))
			require.NoError(t, g.send(append(messageHead(len(begin)), begin...), false))
		}
		c.Eventually("both uploads", func() bool { return leader.Node.System().Stats().Uploads == 2 })
		began := time.Now()
		require.NoError(t, restore(Soon(t), c.Client(), file.Bytes()))
		require.Less(t, time.Since(began), time.Second)
		require.Equal(t, 1.0, scrape(t, c, leader)["muster_limited_total "+server.LimitRestores])
	})
}

// TestGreedy_UnreadHellos: a session ends if its client does not read, however much it has to
// receive.
func TestGreedy_UnreadHellos(t *testing.T) {
	bulk.SkipIfRaced(t)
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		leader := c.Leader()
		epoch, _, _ := leader.Node.System().Leading()
		hello := &musterv1.Hello{Epoch: epoch}
		for rank := range uint32(20_000) {
			hello.Members = append(hello.Members, &musterv1.HelloMember{Proc: &musterv1.ProcRef{World: "nobody", Rank: rank, Incarnation: 1}, Nonce: Sixteen("greedy")})
		}
		message, err := proto.Marshal(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Hello{Hello: hello}})
		require.NoError(t, err)
		g := newGreedy(t, c, leader)
		before := memory()
		for range 14 {
			require.NoError(t, g.begin(musterv1grpc.MemberService_Session_FullMethodName, 0))
			require.NoError(t, g.send(messageHead(len(message)), false))
			synctest.Wait() // the server makes room for the message
			require.NoError(t, g.send(message, false))
		}
		time.Sleep(15 * time.Second)
		require.Less(t, memory()-before, 128<<20, "most of it is the log, which is in memory here")
		require.Zero(t, scrape(t, c, leader)["muster_sessions"])
	})
}

// TestGreedy_LargeMessages: few large messages are handled at once. A client that sends some to
// gRPC's own services, and reads no response, does not delay the hello of many members.
func TestGreedy_LargeMessages(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		leader := c.Leader()
		g := newGreedy(t, c, leader)
		listServices := protowire.AppendString(protowire.AppendTag(nil, 7, protowire.BytesType), "")
		large := protowire.AppendString(protowire.AppendTag(listServices, 1, protowire.BytesType), strings.Repeat("h", 200<<10)) // the response repeats it
		for range 4 {
			require.NoError(t, g.begin("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", 0))
			for range 2 { // the second response has to wait
				require.NoError(t, g.send(messageHead(len(large)), false))
				synctest.Wait() // the server makes room for the message
				require.NoError(t, g.send(large, false))
				synctest.Wait()
			}
		}
		epoch, _, _ := leader.Node.System().Leading()
		hello := &musterv1.Hello{Epoch: epoch}
		for rank := range uint32(5000) {
			hello.Members = append(hello.Members, &musterv1.HelloMember{Proc: &musterv1.ProcRef{World: "nobody", Rank: rank, Incarnation: 1}, Nonce: Sixteen("member")})
		}
		require.Greater(t, proto.Size(hello), 128<<10)
		s, err := musterv1grpc.NewMemberServiceClient(c.Conn(leader)).Session(Soon(t))
		require.NoError(t, err)
		began := time.Now()
		require.NoError(t, s.Send(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Hello{Hello: hello}}))
		first, err := s.Recv()
		require.NoError(t, err)
		require.NotNil(t, first.GetWelcome())
		require.Less(t, time.Since(began), time.Second)
	})
}
