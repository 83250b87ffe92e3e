package cli

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/cli/base"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// The patterns are those of the clients up to v1.4.0. If one fails, restore the sentence.
func TestReleasedSentences_OfServers(t *testing.T) {
	p := newTeamsPool(t, "user")
	_, ofJob := p.root.Cluster().Explain(t.Context(), &musterv1.ExplainRequest{World: "x"})
	_, ofRank := p.root.Cluster().Explain(t.Context(), &musterv1.ExplainRequest{World: "x", OneRank: true})
	_, ofName := p.root.Cluster().FindJob(t.Context(), &musterv1.FindJobRequest{Name: "x"})
	for _, err := range []error{ofJob, ofRank, ofName} {
		assert.Regexp(t, `(there is no job|known of rank \d+ of job) x([\s;:]|$)`, err)
		assert.Equal(t, []string{"x"}, client.RefusalOf(err).GetDetail().GetArgs())
	}

	p.joinBatchHost(t, "a", idleHost{})
	p.become(t, "ann")
	p.awaitLive(t, "wrap-"+p.sbatch(t, "--wrap sleep"))
	awaitNote := func(world, pattern string, isLimited bool) {
		assert.EventuallyWithT(t, func(c *assert.CollectT) {
			answer, err := p.root.Cluster().Explain(t.Context(), &musterv1.ExplainRequest{World: world})
			require.NoError(c, err)
			assert.Regexp(c, pattern, answer.QueueNote)
			assert.Contains(c, answer.Notes, answer.QueueNote)
			assert.Equal(c, isLimited, answer.TeamLimit != "")
		}, need.Patience, 10*time.Millisecond)
	}
	large := "wrap-" + p.sbatch(t, "--wrap sleep --cpus-per-task 9")
	awaitNote(large, ` in the queue: `, false)
	_, err := p.root.Cluster().SetTeam(t.Context(), &musterv1.SetTeamRequest{Team: "vision", Limits: &musterv1.TeamLimits{Slots: new(uint32(1))}})
	require.NoError(t, err)
	awaitNote(large, ` in the queue: [^;]*team \S+ has a`, true)
}

func TestDetailOf_ReadsTheWordsOfOlderServers(t *testing.T) {
	for _, c := range []struct{ reason, message, want string }{
		{"NOT_FOUND", "there is no job x; see 'muster jobs --all'", "NO_SUCH_JOB [x]"},
		{"NOT_FOUND", "nothing is known of rank 0 of job x: there is no such job", "NO_SUCH_RANK [x]"},
		{"NOT_ALLOWED", "the name belongs to another team; choose another name", "NAME_OF_OTHER_TEAM []"},
		{"ALREADY_EXISTS", "which belongs to another team; choose another name", "NAME_OF_OTHER_TEAM []"},
		{"NOT_ALLOWED", "the name belongs to ann; choose another name", "NAME_OF_OTHER_OWNER []"},
		{"CONTRADICTS", "job x exists (generation 1) and differs", "SPEC_DIFFERS []"},
		{"CONTRADICTS", "rank 0 of job x: it has not started yet", "RANK_NOT_STARTED []"},
		{"INVALID", "a host belongs to no world", "UNSPECIFIED []"},
	} {
		refusal := &musterv1.Refusal{Reason: musterv1.Reason(musterv1.Reason_value["REASON_"+c.reason]), Message: c.message}
		guessed := base.DetailOf(&client.Error{Refusal: refusal})
		assert.Equal(t, "CODE_"+c.want, fmt.Sprint(guessed.GetCode(), guessed.GetArgs()))
		refusal.Detail = &musterv1.Detail{Code: musterv1.Detail_CODE_NEEDS_TOKEN}
		assert.Same(t, refusal.Detail, base.DetailOf(&client.Error{Refusal: refusal}), "a code outranks the words")
	}
}
