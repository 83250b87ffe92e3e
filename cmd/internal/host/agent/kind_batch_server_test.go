package agent

import (
	"encoding/json"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/host/images"
	"muster/transport/client"
)

func TestNodeServer_BoundsRequests(t *testing.T) {
	s := &nodeServer{agent: &Agent{images: images.Open(nil, images.Host{}, hclog.NewNullLogger())}}
	one := &run{rank: &client.Rank{Number: 1}}
	call := func(request string) (reply batchnode.AgentReply, err error) {
		node, agent := net.Pipe()
		defer node.Close()
		go s.serve(t.Context(), agent, one)
		go func() { _, _ = io.WriteString(node, request) }()
		err = json.NewDecoder(node).Decode(&reply)
		return reply, err
	}
	withMounts := func(mounts string) string {
		return `{"Image":{"name":"/a","digest":"sha256:` + strings.Repeat("1", 64) + `","mounts":[` + mounts + `]}}`
	}
	s.starts.add(one, maxStepContainers)
	for _, c := range []struct{ request, want string }{
		{`[]`, "malformed"},
		{`{"Name":"` + strings.Repeat("a", maxNodeRequestBytes) + `"}`, "too long"},
		{`{}`, "lacks a name or a digest"},
		{`{"Image":{"name":"/a","digest":"../b"}}`, "lacks a name or a digest"},
		{withMounts(`null`), "relative path"},
		{withMounts(`{"source":"/a\n","target":"/b"}`), "control character"},
		{withMounts(strings.Repeat(`{},`, maxStepMounts) + `{}`), "more than 64 mounts"},
		{withMounts(``), "has 256 containers"},
	} {
		reply, err := call(c.request)
		require.NoError(t, err)
		require.Contains(t, reply.Error, c.want)
	}
	s.calls.add(one, maxNodeCalls)
	_, err := call(`{}`)
	require.ErrorIs(t, err, io.EOF)
}
