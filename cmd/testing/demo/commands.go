package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/bench/local"
	musterv1 "muster/proto/muster/v1"
)

// say prints a line with the time since the beginning.
func (d *demo) say(format string, args ...any) {
	fmt.Printf("[%4.1fs] %s\n", time.Since(d.start).Seconds(), fmt.Sprintf(format, args...))
}

// command prints and runs a muster command, and prints its output. The exit code must be 0.
func (d *demo) command(ctx context.Context, args ...string) error {
	out, err := d.output(ctx, 0, args...)
	indent(out)
	return err
}

// output prints and runs a muster command that must exit with a code, and returns its output.
func (d *demo) output(ctx context.Context, code int, args ...string) (string, error) {
	typed := "muster"
	for _, arg := range args {
		if strings.Contains(arg, "\n") {
			arg = "…" // a script
		}
		if strings.ContainsAny(arg, " $;") {
			arg = "'" + arg + "'"
		}
		typed += " " + arg
	}
	d.say("$ %s", typed)
	cmd := exec.CommandContext(ctx, d.Muster, args...)
	cmd.Env, cmd.Dir = append(slices.Concat(os.Environ(), d.Env), "MUSTER_SERVERS="+strings.Join(d.Addresses, ",")), d.Dir
	out, err := cmd.CombinedOutput()
	if exit := new(exec.ExitError); err != nil && !errors.As(err, &exit) {
		return "", fmt.Errorf("%s: %w", typed, err)
	}
	if got := cmd.ProcessState.ExitCode(); got != code {
		return "", fmt.Errorf("%s: exit code %d instead of %d: %s", typed, got, code, out)
	}
	return string(out), nil
}

// indent prints the output of a command below it.
func indent(out string) {
	for line := range strings.Lines(out) {
		if line = strings.TrimRight(line, " \n"); line != "" {
			fmt.Println("        " + line)
		}
	}
}

// procs returns the procs of the world standby.
func (d *demo) procs(ctx context.Context) ([]*musterv1.ProcView, error) {
	ctx, cancel := context.WithTimeout(ctx, local.Patience)
	defer cancel()
	view, err := d.Client.Cluster().ViewAll(ctx, &musterv1.ViewRequest{Worlds: []string{"standby"}})
	if err != nil || len(view.GetWorlds()) == 0 {
		return nil, err
	}
	return view.Worlds[0].GetProcs(), nil
}

// incarnation returns that of a host; 0 if it is not in the pool.
func (d *demo) incarnation(ctx context.Context, machine string) (uint64, error) {
	answer, err := d.Client.Cluster().Hosts(ctx, &musterv1.HostsRequest{Hosts: []string{machine}})
	if err != nil || len(answer.GetHosts()) == 0 {
		return 0, err
	}
	return answer.Hosts[0].GetProc().GetIncarnation(), nil
}

// startHost starts an agent, which makes a machine a host. All share this machine, but each has its
// own directory.
func (d *demo) startHost(machine string) (*local.Process, error) {
	return d.Group.Start(machine, exec.Command(d.Muster, "host", "--servers", strings.Join(d.Addresses, ","),
		"--machine", machine, "--slots", "3", "--state-dir", filepath.Join(d.Dir, machine)))
}

// logs returns the output of each rank of a world that has run on a machine, or on any for "*".
func (d *demo) logs(machine, world string) (logs []string) {
	files, _ := filepath.Glob(filepath.Join(d.Dir, machine, "logs", world, "*", "*.log")) // the pattern is valid
	for _, file := range files {
		text, _ := os.ReadFile(file) // missing output fails the check of the caller
		logs = append(logs, string(text))
	}
	return logs
}
