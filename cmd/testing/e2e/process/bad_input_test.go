package process

import (
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestBadInput_WhatCannotBeStarted: the agent, explain and wait give the same reason for a program
// that cannot be started. An agent without --stay ends with exit code 1.
func TestBadInput_WhatCannotBeStarted(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	busy, err := net.Listen("tcp", ":0")
	require.NoError(t, err)
	defer busy.Close()
	port := busy.Addr().(*net.TCPAddr).Port
	c := OneServer(t)
	for _, bad := range []struct {
		world, program string
		create, host   []string
		words          string
	}{
		{"program", "no-such-program", nil, nil, `program "no-such-program" was not found in PATH`},
		{"path", "/no/such/program", nil, nil, `program "/no/such/program" was not found on this machine`},
		{"directory", "true", []string{"--cwd", "/no/such/directory"}, nil, `working directory "/no/such/directory" does not exist on this machine`},
		{"port", "true", nil, []string{"--port-range", strconv.Itoa(port)}, fmt.Sprintf(
			"no port of %d-%d is free for rank 0 on this machine: give the agent another --port-range", port, port)},
	} {
		t.Run(bad.world, func(t *testing.T) {
			agent, _ := startHost(t, c, "machine-a", append([]string{"--world", bad.world}, bad.host...)...)
			args := append([]string{"world", "create", bad.world, "--procs", "1"}, bad.create...)
			code, _, errs := c.Muster(append(args, "--", bad.program)...)
			require.Zero(t, code, errs)
			told := "rank 0 on machine-a could not be started: " + bad.words
			require.Contains(t, c.wait(t, 1, bad.world, "completed"), told)
			require.Equal(t, 1, agent.Ended())
			require.Contains(t, strings.ReplaceAll(agent.Log(), `\"`, `"`), bad.words)
			require.Contains(t, agent.Log(), "a world has failed; see 'muster explain "+bad.world+"'")
			code, out, errs := c.Muster("explain", bad.world)
			require.Zero(t, code, errs)
			require.Contains(t, out, "why: "+told)
		})
	}
}

// TestBadInput_AgentForAWorldThatIsStopping: an agent that is only there for a world that is
// stopping runs nothing, and ends with it.
func TestBadInput_AgentForAWorldThatIsStopping(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	agent, _ := startHost(t, c, "machine-a", "--world", "w")
	dir := c.create(t, "w", 2, `trap '' TERM; echo $$ > $DIR/$RANK.pid; while :; do sleep 0.1; done`)
	c.wait(t, 0, "w", "live")
	pids(t, c, dir, 2)
	c.succeeds("world", "stop", "w", "--grace", "10s")

	late, _ := startHost(t, c, "machine-b", "--world", "w")
	require.Zero(t, late.Ended())
	require.Contains(t, late.Log(), "the world has ended")
	require.NotContains(t, late.Log(), "rank started")
	require.Zero(t, agent.Ended())
	require.Contains(t, c.wait(t, 0, "w", "ended"), "Stopped")
}
