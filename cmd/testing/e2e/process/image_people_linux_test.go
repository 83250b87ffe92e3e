package process

import (
	"encoding/base64"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/proxy"

	"muster/cmd/testing/imagetest"
	"muster/cmd/testing/need"
)

func requireNoPassword(t *testing.T, where, text string) {
	t.Helper()
	encoded := base64.StdEncoding.EncodeToString([]byte(imagetest.User + ":" + imagetest.Password))
	require.False(t, strings.Contains(text, imagetest.Password) || strings.Contains(text, encoded), "%s has the password", where)
}

func TestImage_Guards(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	need.Containers(t)
	registry, p := imagetest.StartRegistry(t), newPeoplePool(t)
	content := imagetest.Busybox(t, "private")
	private, public := registry.Push(t, "lab/train:1", content), imagetest.OCIArchive(t, imagetest.Busybox(t, "public"))
	p.agentEnv = registry.Env()[:1]
	h := p.host(t, "a", []string{"ann", "bob", "cat"}, "--user", "cat", "--separate-owners=false")
	ann, bob := p.add(t, "ann", "--role", "user", "--unix-user", "ann"), p.add(t, "bob", "--role", "user", "--unix-user", "bob")
	dora, emil := p.add(t, "dora", "--role", "user"), p.add(t, "emil", "--role", "user") // both run as cat
	ann.env, dora.env = append(ann.env, registry.Env()...), append(dora.env, registry.Env()...)
	ann.create(t, "w", "exec sleep 1000", "--image", private)
	p.wait(t, 0, "w", "live")

	t.Run("credentials reach only the puller", func(t *testing.T) {
		out := ann.inImage(t, private, "cat /marker; id -un; env; cd $(dirname $(readlink /.muster)); cat cmdline environ")
		require.Regexp(t, "^private\nann\n", out)
		requireNoPassword(t, "the program", out)
		require.NotContains(t, ann.must(t, "exec", "w", "--", "env"), "CREDENTIALS")
		requireNoPassword(t, "an answer", p.history("w")+p.must("world", "get", "w", "-o", "json"))
		requireNoPassword(t, "the agent's log", h.Log())
		dirs := []string{h.stateDir}
		for _, s := range p.Servers {
			requireNoPassword(t, "a server's log", s.Log())
			dirs = append(dirs, s.Dir)
		}
		for _, dir := range dirs {
			require.DirExists(t, dir)
			_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
				if err == nil && entry.Type().IsRegular() { // the files of the last job are just going
					text, _ := os.ReadFile(path)
					requireNoPassword(t, path, string(text))
				}
				return nil
			})
		}
	})
	t.Run("another person gets no image from her cache", func(t *testing.T) {
		digest, err := content.Digest()
		require.NoError(t, err)
		bob.refused(t, "docker login", "submit", "--wait", "--image", private+"@"+digest.String(), "--", "true")
		dora.refused(t, "--unix-user of your own", "submit", "--wait", "--image", private, "--", "true")
		read := fmt.Sprintf("cat /proc/%d/root/marker 2>&1; true", ann.holderOf(t, "w"))
		require.Contains(t, bob.output(t, "reads", read), "Permission denied")
	})
	t.Run("no job of the shared account reaches a cache", func(t *testing.T) {
		require.Equal(t, "cat\nchanged", dora.inImage(t, public, "id -un; echo changed >/marker; cat /marker", "--writable"))
		markers := hostDir(h.stateDir).images("cache/*/rootfs/marker")
		require.Len(t, markers, 2)
		script := "exec 2>&1; for f in " + strings.Join(markers, " ") + "; do cat $f; touch $f; done; true"
		require.Equal(t, 4, strings.Count(emil.output(t, "shares", script), "Permission denied"))
		emil.refused(t, "permission denied", "submit", "--wait", "--image", public, "--mount", markers[0]+":/m", "--", "true")
		emil.refused(t, "permission denied", "submit", "--wait", "--image", filepath.Dir(markers[0]), "--", "true")
		require.Equal(t, "public", dora.inImage(t, public, "cat /marker"))
	})
	t.Run("a mount has the rights of the user", func(t *testing.T) {
		lab := filepath.Join(p.public, "lab")
		require.NoError(t, os.Mkdir(lab, 0o750))
		require.NoError(t, os.Chown(lab, 0, labGroup))
		require.NoError(t, os.WriteFile(filepath.Join(lab, "data"), []byte("of the lab"), 0o644))
		const read = "cat /lab/data 2>&1; true"
		require.Equal(t, "of the lab", ann.inImage(t, private, read, "--mount", lab+":/lab"))
		require.Contains(t, bob.inImage(t, public, read, "--mount", lab+":/lab"), "Permission denied")
		bob.refused(t, "permission denied", "submit", "--wait", "--image", public, "--mount", lab+"/data:/data", "--", "true")
	})
	t.Run("SSH and forwards trust the agent, although root has no id inside", func(t *testing.T) {
		newLaptop(t, p.Cluster, ann.env...).prints(t, "ssh w.muster 'cat /marker; id -un'", "private\nann")
		forward := &Program{prefix: append([]string{"env"}, ann.env...)}
		forward.init(t, "forward")
		forward.start([]string{"forward", "--servers", p.Addresses(), "w", "0:" + serveChecksums(t, "tcp", "127.0.0.1:0")})
		requireChecksum(t, proxy.Direct, p.forwardsTo(forward, "a"))
	})
}

func TestImage_PullsCostNoNeighbourAnything(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	need.Containers(t)
	registry, p := imagetest.StartPublicRegistry(t), newPeoplePool(t)
	disk := mount(t, "tmpfs", "tmpfs", "size=200m")
	p.agentEnv = registry.Env()[:1]
	p.host(t, "a", []string{"ann", "bob"}, "--image-dir", disk, "--image-cache", "1G")
	ann, bob := p.add(t, "ann", "--role", "user", "--unix-user", "ann"), p.add(t, "bob", "--role", "user", "--unix-user", "bob")
	ann.env = append(ann.env, registry.Env()...)
	his := imagetest.OCIArchive(t, imagetest.Busybox(t, "his"))

	t.Run("a registry that hangs", func(t *testing.T) {
		slow := imagetest.Layer(t, imagetest.File("slow", ""))
		digest, err := slow.Digest()
		require.NoError(t, err)
		image := registry.Push(t, "train:1", imagetest.Busybox(t, "first", slow))
		var downloads atomic.Int32
		release := make(chan struct{})
		registry.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, digest.String()) {
				downloads.Add(1)
				select {
				case <-release:
				case <-r.Context().Done():
				}
			}
			next.ServeHTTP(w, r)
		})
		ann.must(t, "submit", "--name", "sweep", "--array", "0-2", "--procs", "2", "--image", image, "--", "cat", "/marker")
		p.Eventually("the pull in the list", func() bool { return strings.Contains(ann.must(t, "jobs"), "pull") })
		p.shows("pull", "explain", "sweep")
		require.Equal(t, "his", bob.inImage(t, his, "cat /marker"))

		registry.Push(t, "train:1", imagetest.Busybox(t, "second"))
		close(release)
		ann.must(t, "wait", "sweep")
		ann.must(t, "again", "sweep")
		ann.must(t, "wait", "sweep")
		require.Equal(t, 6, strings.Count(ann.must(t, "logs", "sweep"), "first"), "the tag has moved, and the job has not")
		require.EqualValues(t, 1, downloads.Load())
	})
	t.Run("an image that would fill the disk", func(t *testing.T) {
		large := imagetest.PublicDir(t)
		require.NoError(t, os.Mkdir(filepath.Join(large, "bin"), 0o755))
		require.NoError(t, os.WriteFile(filepath.Join(large, "weights"), nil, 0o644))
		require.NoError(t, os.Truncate(filepath.Join(large, "weights"), 190<<20))
		cached, _ := filepath.Glob(filepath.Join(disk, "*/cache/*"))
		ann.refused(t, "image "+large+": the disk of", "submit", "--wait", "--image", large, "--", "true")
		left, _ := filepath.Glob(filepath.Join(disk, "*/cache/*"))
		require.Equal(t, cached, left)
		require.Equal(t, "his", bob.inImage(t, his, "cat /marker"))
	})
}
