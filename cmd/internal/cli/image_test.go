package cli

import (
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/imagetest"
	"muster/cmd/testing/need"
	"muster/transport/environ"
)

// pushImage returns a registry for which the user has a login, and the name of an image in it.
func pushImage(t *testing.T) (*imagetest.Registry, string) {
	registry := imagetest.StartPublicRegistry(t)
	registry.Setenv(t)
	t.Setenv("DOCKER_CONFIG", imagetest.Login(t, registry.Host, imagetest.Password))
	img := imagetest.Image(t, imagetest.Config{}, imagetest.Layer(t, imagetest.File("marker", "one")))
	return registry, registry.Push(t, "lab/train:1", img)
}

func TestImage_LoginGoesOnlyToSecuredCluster(t *testing.T) {
	need.RealTime(t) // a look-up has a time limit
	registry, name := pushImage(t)
	open, secured := newKindsPool(t, false), newKindsPool(t, true)
	ways := map[string]string{
		"single": "submit --export NONE --name single",
		"tasks":  "submit --export NONE --name tasks --array 0-1",
		"world":  "world create world --procs 1",
	}
	for job, way := range ways {
		line := way + " --image " + name
		registry.Intercept(imagetest.RequireLogin)
		open.expect(t, line, 1, `needs your login, which an open cluster cannot encrypt`)
		secured.expect(t, line+"-absent", 1, `train:1-absent.*does not have it`)
		secured.must(t, line)
		assert.Contains(t, secured.must(t, "world get -o json "+job), environ.ImageCredentials)
		assert.NotContains(t, secured.must(t, "world get "+job), environ.ImageCredentials)

		registry.Intercept(nil)
		open.must(t, line)
		assert.NotContains(t, open.must(t, "world get -o json "+job), environ.ImageCredentials)
	}

	for _, line := range []string{"submit", "submit -o json", "submit -o json --array 0-1", "shell -o json"} {
		assert.NotContains(t, secured.must(t, line+" --dry-run --image "+name), environ.ImageCredentials)
	}
	assert.NotContains(t, secured.must(t, "pin-image "+name), `"credentials"`)
	assert.Contains(t, secured.must(t, "pin-image --credentials "+name), `"credentials"`)
}

func TestImage_RolesShareOneLookUp(t *testing.T) {
	need.RealTime(t)
	registry, name := pushImage(t)
	var requests atomic.Int32
	registry.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/manifests/1") {
			requests.Add(1)
		}
		next.ServeHTTP(w, r)
	})
	count := func(roles string) int32 {
		file := t.TempDir() + "/job.yaml"
		require.NoError(t, os.WriteFile(file, []byte("roles: "+roles), 0o600))
		code, _, errs := muster(t, "submit", "--dry-run", "--image", name, "-f", file)
		require.Zero(t, code, errs)
		return requests.Swap(0)
	}
	ofOne := count("{a: {}}")
	require.Positive(t, ofOne)
	require.Equal(t, ofOne, count("{a: {}, b: {mount: /data}, c: {}}"))
}
