package batch

import (
	"cmp"
	"context"
	"errors"

	"muster/cmd/internal/slurm"
	"muster/transport/client"
)

// findDependencies returns the flags of submit for --dependency.
func (s *submission) findDependencies(ctx context.Context, cluster *client.Cluster) (words []string, _ error) {
	flags := map[string]string{slurm.AfterOK: "--after", slurm.AfterAny: "--after-any", slurm.AfterNotOK: "--after-failure"}
	for _, d := range s.dependencies {
		if d.Kind == slurm.Singleton {
			words = append(words, "--after-namesakes")
			continue
		}
		found, err := findJob(ctx, cluster, d.Job)
		if errors.Is(err, slurm.ErrNoJob) { // as Slurm does with a job that it has forgotten
			s.notef("there is no job %s, so this one does not wait for it", d.Job)
			continue
		}
		if err != nil {
			return nil, err
		}
		words = append(words, flags[d.Kind], cmp.Or(found.GetPart().GetWorld(), found.Job.Job))
	}
	return words, nil
}
