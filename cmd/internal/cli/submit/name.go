package submit

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// If another team holds the name of a job with `--name lab`, the job gets a number, and lab becomes
// its short name: an alias in its owner's commands. lookup/short_name.go has the details.
//
// The servers decide that in one step (fsm/rules_world_naming.go).

// sendWorld creates a world. The answer has the world's name if that differs from the request's.
func sendWorld(
	ctx context.Context, cmd *cobra.Command, cluster *client.Cluster, given *musterv1.UpsertWorldRequest,
) (*musterv1.UpsertWorldResponse, error) {
	req := proto.CloneOf(given)
	req.NumberIfTaken, req.Submitter = true, base.AccountName()
	created, err := submitAsWorld(ctx, cluster, req)
	if req.Numbered {
		return created, err
	}
	if created.GetChanged() {
		noteShortName(cmd, req.Spec.World, cmp.Or(created.World, req.Spec.World))
	}
	return created, explainTakenName(cmd, req.Spec.World, err)
}

// sendJob creates an array or a job of roles.
func sendJob(
	ctx context.Context, cmd *cobra.Command, cluster *client.Cluster, given *musterv1.SubmitJobRequest,
) (*musterv1.SubmitJobResponse, error) {
	req := proto.CloneOf(given)
	req.NumberIfTaken, req.Submitter = true, base.AccountName()
	created, err := cluster.SubmitJob(ctx, req)
	if req.Numbered {
		return created, err
	}
	if created.GetChanged() {
		noteShortName(cmd, req.Spec.Job, created.Job)
	}
	return created, explainTakenName(cmd, req.Spec.Job, err)
}

// noteShortName tells the user if a job has got another name than the requested one.
func noteShortName(cmd *cobra.Command, requested, name string) {
	if name != requested {
		fmt.Fprintf(cmd.ErrOrStderr(), "muster: the name %s is taken, so this job is %s; in your commands, %[1]s means this job\n",
			requested, render.OneLine(name))
	}
}

// submitAsWorld calls UpsertWorld, and names the operation "submit job" in its error.
func submitAsWorld(
	ctx context.Context, cluster *client.Cluster, req *musterv1.UpsertWorldRequest,
) (*musterv1.UpsertWorldResponse, error) {
	created, err := cluster.UpsertWorld(ctx, req)
	if failed, ok := errors.AsType[*client.Error](err); ok {
		failed.Op = "submit job"
	}
	return created, err
}

// isAboutName reports whether a job is refused because another one has a name that it needs.
func isAboutName(err error) bool {
	if failed, ok := errors.AsType[*client.Error](err); ok && failed.OutcomeUnknown {
		return false // an earlier attempt may have created the job, which the error must still say
	}
	switch client.RefusalOf(err).GetReason() {
	case musterv1.Reason_REASON_WORLD_ENDED, musterv1.Reason_REASON_WORLD_STOPPING, musterv1.Reason_REASON_ALREADY_EXISTS:
		return true
	}
	switch client.RefusalOf(err).GetDetail().GetCode() {
	case musterv1.Detail_CODE_NAME_OF_OTHER_TEAM, musterv1.Detail_CODE_NAME_OF_OTHER_OWNER, musterv1.Detail_CODE_SPEC_DIFFERS:
		return true
	}
	return false
}
