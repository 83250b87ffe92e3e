package cli

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestDefaultPartition_WarnsIfNoHostHasIt(t *testing.T) {
	p := newPartitionedPool(t)
	p.become(t, "root")
	for _, partition := range []string{"gpu", "all", "none"} {
		code, _, warnings := p.run(t, "", "cluster set default-partition="+partition)
		require.Zero(t, code, warnings)
		assert.Empty(t, warnings, partition)
	}
	p.expect(t, "cluster set default-partition=gpuu", 0, `no host has the label partition=gpuu`)
}
