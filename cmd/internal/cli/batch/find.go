package batch

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"muster/cmd/internal/cli/lookup"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// errNoJob has Slurm's words, which clients look for.
var errNoJob = errors.New("Invalid job id specified") //nolint:staticcheck // see above

// findJob returns the job that an id such as 7 or 7_4 means. The answer has a Part if the id is
// that of an element of an array. An unknown id gives errNoJob.
func findJob(ctx context.Context, cluster *client.Cluster, id string) (*musterv1.FindJobResponse, error) {
	number, index, isElement := strings.Cut(id, "_")
	generation, err := strconv.ParseUint(number, 10, 64)
	if err != nil || generation == 0 {
		return nil, fmt.Errorf("%w: %.80q", errNoJob, id)
	}
	found, err := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: number, Generation: generation})
	if err == nil && isElement {
		found, err = cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: found.Job.Job + "-" + index, Generation: generation})
	}
	if lookup.IsNotFound(err) {
		return nil, fmt.Errorf("%w: %.80q", errNoJob, id)
	}
	return found, err
}
