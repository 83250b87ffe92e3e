package batchnode

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestVariablesOfVisitor_ReplaceOnlyThoseOfTheSubmitter(t *testing.T) {
	ofJob := variables{"PATH": "/run/slurm-commands:/old", "HOME": "/node", "NIC": "ib0", "OLD": "1", "KEY": "secret", "SLURM_JOB_ID": "7"}
	h := &head{node: &node{hostEnv: ofJob.list(), cfg: Config{Submitted: []string{"PATH", "OLD"}, Secrets: []string{"KEY"}}}}
	got := h.variablesOfVisitor(variables{"PATH": "/new", "HOME": "/missing", "NEW": "1", "KEY": "other", "SLURM_JOB_ID": "8"})
	assert.Equal(t,
		variables{"PATH": "/run/slurm-commands:/new", "HOME": "/node", "NIC": "ib0", "NEW": "1", "KEY": "secret", "SLURM_JOB_ID": "7"}, got)
}

func TestVisits_NeedAllNodes(t *testing.T) {
	open, older := Node{Name: "a", TakesVisits: true}, Node{Name: "b"}
	assert.Empty(t, (&job{Nodes: []Node{open}}).whyNoVisits())
	assert.Contains(t, (&job{Nodes: []Node{open, older}}).whyNoVisits(), "agent of b had --no-exec or an older release")
	assert.True(t, TakesVisits([]string{Config{Own: open}.Variable()}))
	assert.False(t, TakesVisits([]string{Config{Own: older}.Variable()}))
	assert.False(t, TakesVisits([]string{Config{Own: open, Rank: 1}.Variable()}), "only the head serves them")
}
