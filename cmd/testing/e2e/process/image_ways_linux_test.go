package process

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/imagetest"
	"muster/cmd/testing/need"
	"muster/transport/environ"
)

// TestImage_WaysToStart runs an image that needs a login with each command that takes one.
func TestImage_WaysToStart(t *testing.T) {
	need.Long(t, "test-long")
	need.Containers(t)
	registry := imagetest.StartPublicRegistry(t)
	image := registry.Push(t, "lab/train:1", imagetest.Busybox(t, "first"))
	registry.Intercept(imagetest.RequireLogin)
	t.Setenv("SSL_CERT_FILE", registry.CertFile)
	c := New(t, "--lease", "10s")
	agent, _ := startHost(t, c, "a")
	defer agent.Stop()
	c.joined(agent)
	login := "DOCKER_CONFIG=" + imagetest.Login(t, registry.Host, imagetest.Password)
	me := person{pool: &peoplePool{Cluster: c}, dir: t.TempDir(), env: []string{login}}
	runNode := func(t *testing.T, world string) *caller {
		asRun := func(cmd *exec.Cmd) {
			cmd.Args[1] = "run"
			cmd.Env = append(os.Environ(), login)
		}
		return startExec(t, c, asRun, "--nnodes", "2", "--world", world, "--image", image, "--image-dir", t.TempDir())
	}
	roles := fmt.Sprintf("{image: %q, mount: '.:/in:ro', roles: {a: {}, b: {command: cat /in/job.yaml}}}", image)
	require.NoError(t, os.WriteFile(filepath.Join(me.dir, "job.yaml"), []byte(roles), 0o600))
	jobs := map[string][]string{
		"single": {"submit", "--name", "single", "--export", "NONE", "--image", image},
		"tasks":  {"submit", "--name", "tasks", "--array", "0-1", "--image", image},
		"roles":  {"submit", "--name", "roles", "-f", "job.yaml"},
		"world":  {"world", "create", "world", "--procs", "2", "--image", image},
	}

	for job, args := range jobs {
		me.must(t, args...)
		me.must(t, "wait", job)
		require.Contains(t, me.must(t, "logs", job), "entry point of first")
	}
	t.Run("run", func(t *testing.T) {
		for _, node := range []*caller{runNode(t, "pair"), runNode(t, "pair")} {
			node.ends(0, "")
			require.Contains(t, node.out.String(), "entry point of first")
		}
		require.NotContains(t, me.must(t, "world", "get", "pair", "-o", "json"), environ.ImageCredentials)
	})
	t.Run("shell", func(t *testing.T) {
		w := startShell(t, c, me, "--image", image)
		w.answers(c, "cat /marker", "first")
		w.press("exit 7\r")
		w.ends(7, "")
		need.Command(t, "install dash", "/bin/dash", "-c", ":") // the sh of busybox has mkfifo built in
		for cause, files := range map[string][]imagetest.Entry{
			"has no shell":         {imagetest.File("data", "")},
			"a shell needs mkfifo": imagetest.Program(t, "bin/sh", "/bin/dash"),
		} {
			lacking := imagetest.Image(t, imagetest.Config{}, imagetest.Layer(t, files...))
			startShell(t, c, me, "--image", imagetest.OCIArchive(t, lacking)).ends(93, cause)
		}
	})
	t.Run("a shell shows its pull", func(t *testing.T) {
		slow := imagetest.StartPublicRegistry(t)
		img := imagetest.Busybox(t, "slow")
		digest, err := img.Digest()
		require.NoError(t, err)
		name := slow.Push(t, "slow:1", img) + "@" + digest.String()
		slow.Intercept(func(http.ResponseWriter, *http.Request, http.Handler) { <-t.Context().Done() })
		startShell(t, c, me, "--image", name, "--name", "slow").notes("muster: slow .*pull")
		me.must(t, "cancel", "slow", "--wait")
	})
	t.Run("the tag moves", func(t *testing.T) {
		runNode(t, "split")
		c.in(t).shows("Image digest", "world", "get", "split")
		registry.Push(t, "lab/train:1", imagetest.Busybox(t, "second"))
		runNode(t, "split").ends(1, "its tag now points to a different image; pass --image "+image+"@sha256:")

		for _, job := range []string{"single", "roles"} {
			me.must(t, "again", job)
			me.must(t, "wait", job)
			require.Contains(t, me.must(t, "logs", job), "entry point of first")
		}
		require.Contains(t, me.must(t, slices.Concat(jobs["single"], []string{"--replace", "--wait"})...), "of second")
	})
}
