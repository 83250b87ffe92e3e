package systemd

import (
	"fmt"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"

	musterv1 "muster/proto/muster/v1"
)

// A rank is the only one of its world. Its program is a shell that reads commands from a FIFO.
type rank struct {
	m     machine
	world string
	dir   string // has the FIFO and the answers
	pid   string
	group string // the directory of its control group
}

// worlds counts the worlds of all tests, to name them.
var worlds int

// start creates a world as a user, with flags of "world create", and waits until its rank runs.
func (m machine) start(user, flags string) rank {
	m.t.Helper()
	worlds++
	r := rank{m: m, world: fmt.Sprint(user, "-", worlds)}
	r.dir = "/run/" + r.world
	m.run(fmt.Sprintf("mkdir -m 777 %s; mkfifo -m 666 %[1]s/in", r.dir))
	program := fmt.Sprintf("exec <>%s/in; echo $$ >%[1]s/pid; exec sh", r.dir)
	m.run(as(user, fmt.Sprintf("muster world create %s --procs 1 %s -- sh -c %s", r.world, flags, quote(program))))
	m.run("muster world wait --for live " + r.world)
	r.pid = m.await("grep . " + r.dir + "/pid")
	r.group = "/sys/fs/cgroup" + m.run("sed s/^0::// /proc/"+r.pid+"/cgroup")
	m.t.Cleanup(func() {
		if !m.t.Failed() {
			m.run(fmt.Sprintf("test ! -e /proc/%s || muster world stop --wait %s", r.pid, r.world))
			m.await("test ! -e " + r.group)
		}
	})
	return r
}

// send gives the rank a command, and does not wait for it.
func (r rank) send(command string) {
	r.m.t.Helper()
	_, runs := r.m.try("test -e /proc/" + r.pid)
	require.True(r.m.t, runs, "the process %s of world %s is gone", r.pid, r.world)
	r.m.run(fmt.Sprintf("echo %s 1<>%s/in", quote(command), r.dir))
}

// output runs a command in the rank, and returns both of its streams, also if it fails.
func (r rank) output(command string) string {
	r.m.t.Helper()
	r.send(fmt.Sprintf("(%s) </dev/null >%s/new 2>&1; mv %[2]s/new %[2]s/out", command, r.dir))
	return r.m.await(fmt.Sprintf("cat %s/out; rm %[1]s/out", r.dir))
}

// ended waits for the end of the world and of all its processes, and returns the first cause.
func (r rank) ended() *musterv1.Cause {
	r.m.t.Helper()
	r.m.run("muster world wait --for ended " + r.world)
	r.m.await(fmt.Sprintf("test ! -e /proc/%s -a ! -e %s", r.pid, r.group))
	var view musterv1.ViewResponse
	require.NoError(r.m.t, protojson.Unmarshal([]byte(r.m.run("muster ps -o json "+r.world)), &view))
	require.Len(r.m.t, view.Worlds, 1)
	return view.Worlds[0].FirstCause
}
