package cli

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"muster/cmd/internal/cli/base"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/rpcstatus"
)

// fakeJobs answers every selection with one completed job, and with hasJobs also every name.
type fakeJobs struct {
	musterv1grpc.UnimplementedJobServiceServer
	hasJobs     bool
	lacksLeader bool // FindJob never answers
}

var completedJob = &musterv1.JobSummary{Job: "train", Kind: musterv1.JobSummary_KIND_WORLD, Status: musterv1.Status_STATUS_COMPLETED}

func (f fakeJobs) FindJob(ctx context.Context, req *musterv1.FindJobRequest) (*musterv1.FindJobResponse, error) {
	if f.lacksLeader {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if !f.hasJobs {
		return nil, rpcstatus.New(musterv1.Reason_REASON_NOT_FOUND, "there is no job %s", req.Name)
	}
	return &musterv1.FindJobResponse{Job: completedJob}, nil
}

func (fakeJobs) ListJobs(context.Context, *musterv1.ListJobsRequest) (*musterv1.ListJobsResponse, error) {
	return &musterv1.ListJobsResponse{Jobs: []*musterv1.JobSummary{completedJob}}, nil
}

// A job that has left the queue between the listing and its turn is not canceled.
func TestCancel_PendingIsCheckedAgain(t *testing.T) {
	t.Parallel()
	code, out, errs := muster(t, "cancel", "--pending", "--servers", (&fake{hasJobs: true}).serve(t))
	assert.Equal(t, base.ExitDone, code, errs)
	assert.Equal(t, "Not canceled: job train is no longer Pending.\n", out)
}

// Only a short name needs a leader, so a watch begins without one.
func TestWatch_NeedsNoLeader(t *testing.T) {
	t.Parallel()
	address := (&fake{hasJobs: true, lacksLeader: true}).serve(t)
	ctx, cancel := context.WithCancel(t.Context())
	var out lockedBuffer
	done := make(chan int)
	go func() {
		done <- run(ctx, []string{"watch", "train", "--servers", address}, strings.NewReader(""), &out, &out)
	}()
	assert.Eventually(t, func() bool { return strings.Contains(out.String(), " 100 train") }, need.Patience, 10*time.Millisecond)
	cancel()
	assert.Equal(t, base.ExitDone, <-done, out.String())
}
