package admin

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/cmd/internal/statefile"
	"muster/cmd/internal/terminal"
	"muster/transport/client"
)

func newStateInspect(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "inspect FILE",
		Short: "Show the contents of a state file, or of stdin if FILE is -",
		Long: `Show the header, record counts and worlds of a state file. With -o json, show all its records. This
command does not require a running cluster.`,
		Example: "  muster state inspect muster.state",
		Args:    flagdef.Arguments(parse.ReadPath, base.ExactArgs("one file, or -")),
		RunE: func(cmd *cobra.Command, args []string) error {
			if c.Printer(cmd).JSON {
				return printRecords(c, cmd, args[0])
			}
			s, err := readStateFile(c, cmd, args[0], nil)
			if err != nil {
				return err
			}
			return c.Printer(cmd).Text(func(t *render.Buffer) { render.Summary(t, s) })
		},
	}
}

// printRecords prints a file as one JSON object, with a line for each record. The object stays
// incomplete if the file is damaged.
func printRecords(c *base.Globals, cmd *cobra.Command, name string) error {
	out := bufio.NewWriter(cmd.OutOrStdout())
	// These precede the header, the first record, and each later record.
	prefixes := []string{`{"header":`, ",\"records\":[\n", ",\n"}
	printed := 0
	_, err := readStateFile(c, cmd, name, func(m proto.Message) error {
		encoded, err := protojson.MarshalOptions{EmitDefaultValues: true}.Marshal(m)
		if err != nil {
			return err
		}
		line := bytes.NewBufferString(prefixes[min(printed, len(prefixes)-1)])
		printed++
		if err := json.Compact(line, encoded); err != nil {
			return err
		}
		_, err = line.WriteTo(out)
		return err
	})
	if err == nil {
		_, err = out.WriteString("\n]}\n")
	}
	return cmp.Or(err, out.Flush())
}

func newStateVerify(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "verify FILE",
		Short: "Check that a state file is intact; read stdin if FILE is -",
		Long: `Verify the checksums of a state file, and load it the way a server would. This command does not
require a running cluster. If the file is damaged, or if no cluster could restore it, the command
prints the reason and exits with code 1.`,
		Example: "  muster state verify muster.state",
		Args:    flagdef.Arguments(parse.ReadPath, base.ExactArgs("one file, or -")),
		RunE: func(cmd *cobra.Command, args []string) error {
			var s *statefile.Summary
			err := withStateFile(c, cmd, args[0], func(in io.Reader) (err error) {
				s, err = statefile.ReadRestorable(in)
				return err
			})
			if err != nil {
				return err
			}
			result := map[string]any{"file": args[0], "records": s.Records, "worlds": len(s.Worlds), "procs": s.Procs}
			return c.Printer(cmd).Value(result, func(t *render.Buffer) {
				t.Line("The file is intact: %s with %s.", render.Plural(uint32(len(s.Worlds)), "world"), render.Plural(s.Procs, "proc"))
			})
		},
	}
}

func newStateDiff(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "diff A [B]",
		Short: "Compare two state files, or a state file with the cluster",
		Long: `Show the differences between state file A and state file B. If you omit B, compare A with the
cluster's current state. The exit code is 1 if there are differences.

The command compares settings, worlds, procs, hosts, teams and identities. It ignores clocks,
heartbeats, progress, usage, events and the list of servers.`,
		Example: `  muster state diff muster.state
  muster state diff monday.state tuesday.state`,
		Args: flagdef.Arguments(parse.ReadPath, cobra.RangeArgs(1, 2)),
		RunE: func(cmd *cobra.Command, args []string) error {
			a, err := readStateFile(c, cmd, args[0], nil)
			if err != nil {
				return err
			}
			var b *statefile.Summary
			if len(args) == 2 {
				b, err = readStateFile(c, cmd, args[1], nil)
			} else {
				b, err = readLiveState(c, cmd)
			}
			if err != nil {
				return err
			}
			changes := statefile.Diff(a, b)
			err = c.Printer(cmd).Value(map[string]any{"changes": changes}, func(t *render.Buffer) { render.Changes(t, changes) })
			if err == nil && len(changes) > 0 {
				return errors.New("the states differ")
			}
			return err
		},
	}
}

// withStateFile opens the named state file, or standard input for "-", converts it to the present
// format if needed, and passes it to do. Errors name the file.
func withStateFile(c *base.Globals, cmd *cobra.Command, name string, do func(io.Reader) error) error {
	read := func(in io.Reader) error {
		in, err := convertIfOld(c, cmd, in)
		if err != nil {
			return err
		}
		return do(in)
	}
	// The conversion would wait for input from a terminal, before do has a chance to refuse it.
	if name == "-" && terminal.IsTerminal(cmd.InOrStdin()) {
		return do(cmd.InOrStdin())
	}
	if name == "-" {
		return read(cmd.InOrStdin())
	}
	file, err := os.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := read(file); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

func readStateFile(c *base.Globals, cmd *cobra.Command, name string, visit func(proto.Message) error) (s *statefile.Summary, err error) {
	err = withStateFile(c, cmd, name, func(in io.Reader) error {
		s, err = statefile.Read(in, visit)
		return err
	})
	return s, err
}

// readLiveState downloads the leader's state, and summarizes it as it arrives.
func readLiveState(c *base.Globals, cmd *cobra.Command) (s *statefile.Summary, err error) {
	r, w := io.Pipe()
	read := make(chan error, 1)
	go func() {
		var err error
		s, err = statefile.Read(r, nil)
		r.CloseWithError(err)
		read <- err
	}()
	err = transfer(c, cmd, func(ctx context.Context, progress progressFunc, cluster *client.Cluster) error {
		const stale = false
		_, err := cluster.SaveState(ctx, progressWriter{w, progress}, stale)
		return err
	})
	w.CloseWithError(err)
	err = cmp.Or(err, <-read)
	return s, err
}
