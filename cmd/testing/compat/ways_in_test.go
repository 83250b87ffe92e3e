package compat

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"github.com/creack/pty"
	"github.com/stretchr/testify/require"
)

// shellCode runs "muster shell" at a terminal, and returns its exit code. The shell is a script.
func (c *site) shellCode(script string) int {
	// Another test must not fork while the script is open for writing: "text file busy".
	syscall.ForkLock.RLock()
	shell := c.write("own-shell", "#!/bin/sh\n"+script)
	syscall.ForkLock.RUnlock()
	require.NoError(c.t, os.Chmod(shell, 0o700))

	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	cmd := c.with("SHELL="+shell).command(ctx, "shell", nil)
	terminal, err := pty.Start(cmd)
	require.NoError(c.t, err)
	defer terminal.Close()
	printed := make(chan []byte, 1)
	go func() {
		text, _ := io.ReadAll(terminal) // it fails when the command has closed its end
		printed <- text
	}()
	if err, exit := cmd.Wait(), new(exec.ExitError); !errors.As(err, &exit) {
		require.NoError(c.t, err)
	}
	code := cmd.ProcessState.ExitCode()
	c.t.Logf("a shell that runs %q exits with %d, and prints %q", script, code, <-printed)
	return code
}

// addVariablesOfShell needs a host with a free slot.
func addVariablesOfShell(found surface, c *site) {
	if c.shellCode("exit 17") == 17 {
		found.add("muster reads SHELL")
	}
}

// addExitCodesOfWaysIn adds those of shell, forward and ssh-config. It needs a host.
func addExitCodesOfWaysIn(found surface, c *site) {
	exits := func(meaning, line string) { found.add("%s: %d", meaning, c.run(line).code) }
	exits("shell: the input is no terminal", "shell")
	found.add("shell: the shell exits with 0: %d", c.shellCode("exit 0"))
	found.add("shell: the shell exits with 17: %d", c.shellCode("exit 17"))
	exits("ssh-config: success", "ssh-config")
	exits("forward: the job does not exist", "forward absent 0:1")
	exits("forward: the port is wrong", "forward absent port")

	c.must("submit --name served --grace 1s -- sleep 600")
	c.must("world wait served --for live")
	forward := c.start("forward", "forward served 0:1") // no client connects
	require.True(c.t, eventually(func() bool { return strings.Contains(c.read("forward.log"), "leads to") }), c.read("forward.log"))
	c.must("cancel served --wait")
	found.add("forward: the job ends: %d", exitCode(c.t, forward))
}
