package batch

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"muster/cmd/internal/slurm"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

func TestRecord_OfOlderRulesInventsNothing(t *testing.T) {
	job := summaryOf(1, "train", musterv1.Status_STATUS_COMPLETED, "v1,...")
	job.OnlyHistory, job.LabelsCut = true, true
	assert.Equal(t, "train|||||\n", sacctText(t, []*jobRow{rowOfRoot(job)}, "-XnPo", "jobname,account,qos,reqmem,priority,nodelist"))
}

func TestRecord_HasTheQOSThatSbatchEncodes(t *testing.T) {
	for _, qos := range []string{"high", `a"b\`, "<é>\n"} {
		settings := slurm.Batch{Name: `,"QOS":"other"`, QOS: qos}.Encode()
		spec := &musterv1.WorldSpec{Exec: &musterv1.Exec{Variables: []*musterv1.Label{{Key: slurm.BatchVariable, Value: settings}}}}
		assert.Equal(t, qos, fsm.BatchRecordOf(nil, spec).GetQos())
	}
}
