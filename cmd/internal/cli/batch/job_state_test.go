package batch

import (
	"testing"

	"github.com/stretchr/testify/assert"

	musterv1 "muster/proto/muster/v1"
)

func TestReason_NamesTheTroubleOfARunningJob(t *testing.T) {
	for kind, want := range map[musterv1.Trouble_Kind]string{
		musterv1.Trouble_KIND_HUNG: "Hung", musterv1.Trouble_KIND_IDLE: "IdleGPUs",
		musterv1.Trouble_KIND_CRASH_LOOP: "KeepsRestarting", musterv1.Trouble_KIND_SLOW: "SlowRank",
	} {
		job := summaryOf(1, "a", musterv1.Status_STATUS_LIVE, "v1")
		job.Trouble = &musterv1.Trouble{Kind: kind}
		r := rowOfRoot(job)
		assert.Equal(t, []string{"RUNNING", want, "v1"}, []string{r.state.name, r.reason, r.nodesOrReason()})

		task := &musterv1.WorldView{Condition: &musterv1.Condition{Status: job.Status}}
		r.setWorld(task)
		assert.Equal(t, "None", r.reason, "the trouble is that of another task")
		task.Trouble = job.Trouble
		r.setWorld(task)
		assert.Equal(t, want, r.reason)
	}
}

func TestReason_NamesWhatAWaitingJobLacks(t *testing.T) {
	job := summaryOf(1, "a", musterv1.Status_STATUS_PENDING, "")
	for shortage, want := range []string{
		"Resources", "AssocGrpGRES", "AssocGrpNodeLimit", "QOSMaxGRESPerUser", "QOSMaxNodePerUserLimit", "ReqNodeNotAvail",
	} {
		job.Shortage = musterv1.JobSummary_Shortage(shortage)
		assert.Equal(t, want, rowOfRoot(job).reason)
	}
	job.Shortage, job.Obstacle = 0, musterv1.JobSummary_OBSTACLE_DEPENDENCY
	job.Trouble = &musterv1.Trouble{Kind: musterv1.Trouble_KIND_CANNOT_START}
	assert.Equal(t, "BadConstraints", rowOfRoot(job).reason)
	assert.True(t, rowOfRoot(job).mayAwaitDependency())
}
