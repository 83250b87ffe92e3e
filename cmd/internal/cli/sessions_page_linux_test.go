package cli

import (
	"testing"

	"muster/cmd/testing/need"
)

// TestSessionsPage follows sessions.md with a client that knows only the compiled .proto files.
func TestSessionsPage(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	dir := pythonCheckout(t, "python3-grpcio and python3-protobuf", "grpc, google.protobuf.message")
	enter(t, dir, `set -eu
export XDG_CONFIG_HOME=$PWD/.config
./muster dev --election-timeout 2s >dev.log 2>&1 &
./muster world create pair --procs 2 --lease 5s --report-interval 500ms --timeout 1m
./muster access ca >ca.pem
./muster access add worker --role proc --world pair --lasting >proc.token
./muster access add dashboard --role reader --lasting >reader.token
timeout 2m `+need.DebianPython+` cmd/internal/cli/testdata/sessions_page.py deploy/python/muster/api.binpb
`)
}
