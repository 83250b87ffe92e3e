package process

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/imagetest"
	"muster/cmd/testing/need"
)

func TestImage_AgainTakesThePresentLogin(t *testing.T) {
	need.RealTime(t)
	registry := imagetest.StartPublicRegistry(t)
	registry.Setenv(t)
	c := OneServer(t, patientLease...)
	startImageHost(t, c, "a")
	earlier := person{pool: &peoplePool{Cluster: c}, dir: t.TempDir()}
	today := earlier
	expired := fmt.Appendf(nil, `{"auths": {%q: {"username": "oauth2accesstoken", "password": "expired"}}}`, registry.Host)
	require.NoError(t, os.WriteFile(earlier.dir+"/config.json", expired, 0o600))
	require.NoError(t, os.WriteFile(earlier.dir+"/job.yaml", []byte("roles: {a: {}}"), 0o600))
	earlier.env = []string{"DOCKER_CONFIG=" + earlier.dir}
	today.env = []string{"DOCKER_CONFIG=" + imagetest.Login(t, registry.Host, imagetest.Password)}
	registry.Intercept(imagetest.RequireLogin)

	for job, way := range map[string]struct{ flags, again, says string }{
		"plain":   {"", "again", "may expire within hours"},
		"private": {"--private", "world run-again", "may expire within hours"},
		"array":   {"--array 0-1 --export ALL,CUDA_HOME=/cuda", "job retry", "--export CUDA_HOME may be overridden by the image"},
		"roles":   {"-f job.yaml", "again", "the login has only expired"},
	} {
		content := imagetest.Busybox(t, job)
		digest, err := content.Digest()
		require.NoError(t, err)
		image := registry.Push(t, "lab:"+job, content) + "@" + digest.String()
		submit := []string{"submit", "--wait", "--name", job, "--image", image}
		earlier.refused(t, way.says, slices.Concat(submit, strings.Fields(way.flags))...)
		today.must(t, append(strings.Fields(way.again), job)...)
		today.must(t, "wait", job)
	}
}
