package batch

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestVariablesToBring_OmitCredentialsAndTheLogin(t *testing.T) {
	env := []string{"LR=1", "TERM=vt100", "DISPLAY=:0", "SSH_AUTH_SOCK=/s", "MUSTER_TOKEN=t", "CUDA_VISIBLE_DEVICES=7"}
	assert.Equal(t, []string{"LR=1", "TERM=vt100", "DISPLAY=:0"}, variablesToBring(env, "ALL,DISPLAY,MUSTER_TOKEN"))
}
