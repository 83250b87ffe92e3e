package cli

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Clients decide by these fields, and not by the sentences beside them.
func TestAnswers_HaveFieldsForTheirSentences(t *testing.T) {
	p := newTeamsPool(t, "user")
	_, ofJob := p.root.Cluster().Explain(t.Context(), &musterv1.ExplainRequest{World: "x"})
	_, ofRank := p.root.Cluster().Explain(t.Context(), &musterv1.ExplainRequest{World: "x", OneRank: true})
	_, ofName := p.root.Cluster().FindJob(t.Context(), &musterv1.FindJobRequest{Name: "x"})
	for _, err := range []error{ofJob, ofRank, ofName} {
		assert.Equal(t, []string{"x"}, client.RefusalOf(err).GetDetail().GetArgs())
	}

	p.joinBatchHost(t, "a", idleHost{})
	p.become(t, "ann")
	p.awaitLive(t, "wrap-"+p.sbatch(t, "--wrap sleep"))
	awaitNote := func(world string, isLimited bool) {
		assert.EventuallyWithT(t, func(c *assert.CollectT) {
			answer, err := p.root.Cluster().Explain(t.Context(), &musterv1.ExplainRequest{World: world})
			require.NoError(c, err)
			assert.NotEmpty(c, answer.QueueNote)
			assert.Contains(c, answer.Notes, answer.QueueNote)
			assert.Equal(c, isLimited, answer.TeamLimit != "")
		}, need.Patience, 10*time.Millisecond)
	}
	large := "wrap-" + p.sbatch(t, "--wrap sleep --cpus-per-task 9")
	awaitNote(large, false)
	limits := &musterv1.TeamLimits{Slots: new(uint32(1))}
	_, err := p.root.Cluster().SetTeam(t.Context(), &musterv1.SetTeamRequest{Team: "vision", Limits: limits})
	require.NoError(t, err)
	awaitNote(large, true)
}
