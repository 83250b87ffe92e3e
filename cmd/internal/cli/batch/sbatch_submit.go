package batch

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"muster/cmd/internal/cli/specflags"
	"muster/transport/client"
)

// notInMusterLines has the flags of submit that an option of sbatch replaces, or that make no sense
// for a batch script.
const notInMusterLines = `procs shape procs-per-host distinct-hosts gpus devices cpus memory time warn cwd export array
	name replace file wait dry-run store-script log-file error-file hosts avoid-hosts whole-hosts requeue
	signal-to no-torchrun standby mpi mpirun jax ready master-port address hold begin`

// submit creates the job, unless --test-only is given.
func (s *submission) submit(k *call, cluster *client.Cluster) (name string, generation uint64, _ error) {
	ctx, cancel := context.WithTimeout(k.cmd.Context(), k.Timeout)
	defer cancel()
	words, err := s.musterLines()
	if err != nil {
		return "", 0, err
	}
	imageFlags, err := s.imageFlags(words)
	if err != nil {
		return "", 0, err
	}
	dependencyFlags, generations, err := s.findDependencies(ctx, cluster)
	if err != nil {
		return "", 0, err
	}
	r, err := s.request(k, slices.Concat(dependencyFlags, imageFlags, words))
	if err != nil {
		return "", 0, err
	}
	placement, err := s.place(ctx, cluster, r.spec)
	if err != nil {
		return "", 0, err
	}
	err = s.complete(r, placement)
	if err != nil {
		return "", 0, s.inTypedTerms(err)
	}
	r.bindDependencies(generations)
	send := func() error {
		if s.given.Has("test-only") {
			return s.noteStart(ctx, k, cluster, r, placement)
		}
		name, generation, err = r.send(k, cluster)
		return err
	}
	err = send()
	// Slurm ignores --signal for a job without a time limit. Only the cluster knows whether the team
	// has a default limit, so the request is repeated without the signal if that is refused.
	if s.limit == 0 && strings.Contains(client.RefusalOf(err).GetField(), "warn") {
		r.spec.Warn = nil
		err = send()
	}
	return name, generation, s.inTypedTerms(err)
}

// musterLines returns the flags in the #MUSTER lines.
func (s *submission) musterLines() (words []string, _ error) {
	for _, line := range s.script.Muster {
		_, cmd, err := parseAsSubmit(line.Words, io.Discard)
		if err == nil && cmd.Flags().NArg() > 0 {
			err = fmt.Errorf("%.80q is not a flag of 'muster submit'", cmd.Flags().Arg(0))
		}
		cmd.Flags().Visit(func(flag *pflag.Flag) {
			if slices.Contains(strings.Fields(notInMusterLines), flag.Name) {
				err = cmp.Or(err, notInMusterLineError(flag.Name))
			}
		})
		if err != nil {
			return nil, fmt.Errorf("%s: %w", line.Origin, err)
		}
		words = append(words, line.Words...)
		if cmd.ArgsLenAtDash() >= 0 { // after a final "--", the next lines would count as a program
			words = words[:len(words)-1]
		}
	}
	return words, nil
}

func parseAsSubmit(words []string, log io.Writer) (*specflags.Submit, *cobra.Command, error) {
	flags, cmd := &specflags.Submit{}, &cobra.Command{Use: "submit"}
	flags.Register(cmd)
	cmd.SetErr(log)
	cmd.Flags().SetOutput(io.Discard)
	return flags, cmd, cmd.Flags().Parse(words)
}
