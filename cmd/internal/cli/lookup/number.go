package lookup

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// IsNumber reports whether arg is a number, like the 42 that stands for the job sweep-42, or the
// 42_7 that stands for its task 7. No valid name has such a form.
func IsNumber(arg string) bool {
	number, index, isTask := strings.Cut(arg, "_")
	return isDigits(number) && (!isTask || isDigits(index))
}

func isDigits(text string) bool { return text != "" && strings.Trim(text, "0123456789") == "" }

// findNumber returns the job or the task that an argument means for which IsNumber holds.
func findNumber(ctx context.Context, cluster *client.Cluster, arg string) (*musterv1.FindJobResponse, error) {
	number, index, isTask := strings.Cut(arg, "_")
	if isTask {
		return findTask(ctx, cluster, number, index)
	}
	return cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: number, WithTasks: true})
}

// findGeneration returns the job with a generation, whatever other names end with that number.
func findGeneration(ctx context.Context, cluster *client.Cluster, number string) (*musterv1.FindJobResponse, error) {
	generation, err := strconv.ParseUint(number, 10, 64)
	if err != nil || generation == 0 {
		return nil, unknownWorld(number)
	}
	return cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: number, Generation: generation})
}

// findTask returns a task of the array with a generation.
func findTask(ctx context.Context, cluster *client.Cluster, number, index string) (*musterv1.FindJobResponse, error) {
	whole, err := findGeneration(ctx, cluster, number)
	if err != nil {
		return nil, err
	}
	array := whole.GetJob()
	if array.GetOnlyHistory() {
		return nil, fmt.Errorf("job %s is only in the history, which does not keep tasks; see 'muster explain %[1]s'", array.Job)
	}
	return cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: array.GetJob() + "-" + index, Generation: array.GetGeneration()})
}

// earlierRun returns the generation of a job if a later one has its name, and otherwise 0.
func earlierRun(ctx context.Context, cluster *client.Cluster, name string, generation uint64) (uint64, error) {
	latest, err := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: name})
	if err != nil && !IsNotFound(err) { // A deleted job is not found by its name.
		return 0, err
	}
	if generation < latest.GetJob().GetGeneration() {
		return generation, nil
	}
	return 0, nil
}

// Bind gives a dependency the full name of its job. A number also sets its generation, so it never
// means a job that takes the name later.
func Bind(ctx context.Context, cluster *client.Cluster, d *musterv1.Dependency) (err error) {
	if IsNumber(d.Name) {
		found, err := findNumber(ctx, cluster, d.Name)
		if err != nil {
			return err
		}
		d.Name, d.Generation = client.FoundName(found), found.GetJob().GetGeneration()
	}
	if d.Generation == 0 {
		d.Name, err = FullName(ctx, cluster, d.Name)
	}
	return err
}
