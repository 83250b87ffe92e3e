package inprocess

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/emptypb"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

// Each method is in one of these lists. Before you add one, see that requestFor makes it answer.
var (
	readingMethods = strings.Fields(`View Ranks WorldSupervision Logs Dump Stats Watch History ViewStop Hosts Explain Queue Usage Teams
		Jobs Tasks RoleAddress ListJobs FindJob ForecastJob DownloadArchive Status RaftLog SaveState Tails`)
	otherMethods = strings.Fields(`UpsertWorld SubmitJob Exec Signal SetTimeLimit SetPriority Defer Restart ChangeJob Stop DeleteWorld
		Start ScheduleHost SetTeam Join Leave Session FindArchive UploadArchive HeldArchives CopyArchive ReadArchive CommitArchive
		FindLeader RestoreState RegisterNode RejoinNode RemoveNode TransferLeader Set ReleaseAlarm
		Invite Take List Revoke SetGroupRule Vouch WhoAmI OpenBrowser CloseBrowser Secure Rotate Retire ServeExec Attend`)
)

func methodsOfAPI() map[string]protoreflect.MethodDescriptor {
	all := map[string]protoreflect.MethodDescriptor{}
	protoregistry.GlobalFiles.RangeFilesByPackage("muster.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for k := range methods.Len() {
				all[string(methods.Get(k).Name())] = methods.Get(k)
			}
		}
		return true
	})
	return all
}

// Reader.Conceal knows four views, and sees no stream but Watch. A message with a program or its
// words must not reach a caller in another way.
func TestPrivate_OnlyConcealedViewsHaveWords(t *testing.T) {
	var names, found []string
	for name, method := range methodsOfAPI() {
		names = append(names, name)
		var visit func(protoreflect.MessageDescriptor)
		visited := map[protoreflect.FullName]bool{} // a message may contain itself
		visit = func(m protoreflect.MessageDescriptor) {
			if visited[m.FullName()] {
				return
			}
			visited[m.FullName()] = true
			for i := range m.Fields().Len() {
				f := m.Fields().Get(i)
				if f.Message() == nil {
					continue
				}
				switch f.Message().Name() {
				case "WorldView", "JobView", "JobSummary", "ProcView":
					require.False(t, method.IsStreamingServer() || method.IsStreamingClient() || m.IsMapEntry(), "%s has %s", name, f.FullName())
					require.NotContains(t, []string{"JoinResponse", "HostView", "Event"}, string(m.Name()))
				case "Exec", "Exit", "FailedActor", "Stall", "Standby", "RankDump", "Excerpt", "Chunk":
					found = append(found, strings.TrimPrefix(string(f.FullName()), "muster.v1."))
				default:
					visit(f.Message())
				}
			}
		}
		visit(method.Output())
	}
	require.ElementsMatch(t, slices.Concat(readingMethods, otherMethods), names, "add the method to the search for private words")
	slices.Sort(found)
	require.Equal(t, []string{
		"DumpResponse.ranks",  // refused
		"Event.exit",          // has no last lines
		"LogsResponse.chunks", // refused
		"SpawnOrder.exec",     // for the job's hosts
		"StackGroup.example",  // refused
		"TailsResponse.tails", // for nodes
	}, slices.Compact(found))
}

// requestFor returns a request that has those of some values for which it has fields.
func requestFor(method protoreflect.MethodDescriptor, values map[string]any) proto.Message {
	q := dynamicpb.NewMessage(method.Input())
	for name, value := range values {
		switch f := q.Descriptor().Fields().ByName(protoreflect.Name(name)); {
		case f == nil, name == "job" && q.Descriptor().Fields().ByName("worlds") != nil: // both filters would have to match
		case f.IsList():
			q.Mutable(f).List().Append(protoreflect.ValueOf(value))
		case f.Message() != nil:
			if m, ok := value.(proto.Message); ok && m.ProtoReflect().Descriptor() == f.Message() {
				q.Set(f, protoreflect.ValueOf(m.ProtoReflect()))
			}
		case fmt.Sprintf("%T", f.Default().Interface()) == fmt.Sprintf("%T", value):
			q.Set(f, protoreflect.ValueOf(value))
		}
	}
	return q
}

// searcher calls the leader over gRPC, and a follower over HTTP.
type searcher struct {
	t     *testing.T
	token string
	conn  *grpc.ClientConn
	web   *http.Transport
}

func newSearcher(t *testing.T, c *Cluster, as client.Config) searcher {
	leader := c.Leader()
	dial := func(context.Context, string, string) (net.Conn, error) {
		return c.Handshake(c.Others(leader)[0], "browser", stranger(tlsconf.ProtocolHTTP)), nil
	}
	return searcher{t, as.Token, c.ConnAs(as, leader), &http.Transport{DialTLSContext: dial}}
}

func (s searcher) close() {
	_ = s.conn.Close()
	s.web.CloseIdleConnections()
}

// streamTime is how long a searcher reads a stream that does not end, in virtual time.
const streamTime = 100 * time.Millisecond

// answers returns the bytes of all answers to a request, with its error, by protocol.
func (s searcher) answers(method protoreflect.MethodDescriptor, q proto.Message) map[string][]byte {
	path, patience := fmt.Sprintf("/%s/%s", method.Parent().FullName(), method.Name()), Patience
	if method.Name() == "Watch" || method.IsStreamingClient() {
		patience = streamTime
	}
	desc := &grpc.StreamDesc{ServerStreams: true, ClientStreams: method.IsStreamingClient()}
	stream, err := s.conn.NewStream(Within(s.t, patience), desc, path)
	require.NoError(s.t, err)
	_ = stream.SendMsg(q) // RecvMsg has the error
	var got []byte
	for err == nil {
		answer := &emptypb.Empty{}
		err = stream.RecvMsg(answer)
		got = append(got, answer.ProtoReflect().GetUnknown()...)
	}
	require.NotEqual(s.t, unknown, Reason(err), "the searcher's credential has ended: %v", err)
	all := map[string][]byte{"gRPC": fmt.Append(got, err)}
	if method.IsStreamingClient() {
		return all
	}
	kind := "application/proto"
	body, err := proto.Marshal(q)
	require.NoError(s.t, err)
	if method.IsStreamingServer() {
		kind, body = "application/connect+proto", append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(body))), body...)
	}
	request, err := http.NewRequestWithContext(Soon(s.t), http.MethodPost, "https://muster"+path, bytes.NewReader(body))
	require.NoError(s.t, err)
	request.Header = http.Header{
		"Content-Type": {kind}, "Authorization": {"Bearer " + s.token}, "Connect-Timeout-Ms": {fmt.Sprint(patience.Milliseconds())},
	}
	response, err := s.web.RoundTrip(request)
	require.NoError(s.t, err)
	defer response.Body.Close()
	all["HTTP"], err = io.ReadAll(response.Body)
	require.NoError(s.t, err)
	return all
}

// find returns the methods whose answers have the planted word, once for each protocol.
func (s searcher) find(methods []string, targets []map[string]any) (found []string) {
	all := methodsOfAPI()
	for _, name := range methods {
		var sent []proto.Message
		protocols := map[string]bool{}
		for _, values := range targets {
			values["meta"] = &musterv1.RequestMeta{Id: tlsconf.NewToken("", "").Hash()[:16]}
			q := requestFor(all[name], values)
			if slices.ContainsFunc(sent, func(m proto.Message) bool { return proto.Equal(m, q) }) {
				continue
			}
			sent = append(sent, q)
			for protocol, got := range s.answers(all[name], q) {
				if bytes.Contains(got, []byte(planted)) && !protocols[protocol] {
					found, protocols[protocol] = append(found, name), true
				}
			}
		}
	}
	return found
}
