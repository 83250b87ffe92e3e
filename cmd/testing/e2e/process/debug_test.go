package process

import (
	tarfile "archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/transport/tlsconf"
	"muster/transport/tlsconf/tlsconftest"
)

// A debugArchive has the files of `muster debug` by name, with the profiles decompressed.
type debugArchive map[string]string

// callerWith returns a person with some variables. Without a token among them, the person is root.
func (c *Cluster) callerWith(env ...string) person {
	return person{pool: &peoplePool{Cluster: c}, env: env, dir: c.t.TempDir()}
}

func (by person) debug(t *testing.T, flags ...string) debugArchive {
	t.Helper()
	var result struct{ File string }
	by.dir = t.TempDir()
	out := by.must(t, append([]string{"debug", "-o", "json", "--duration", "1s", "--timeout", "30s"}, flags...)...)
	require.NoError(t, json.Unmarshal([]byte(out), &result))
	archive := tarfile.NewReader(strings.NewReader(readDebugFile(t, filepath.Join(by.dir, result.File))))
	files := debugArchive{}
	for {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		require.NoError(t, err)
		data, err := io.ReadAll(archive)
		require.NoError(t, err)
		_, name, _ := strings.Cut(header.Name, "/")
		files[name] = string(data)
		switch filepath.Ext(name) {
		case ".pprof":
			files[name] = gunzipped(t, data)
		case ".json":
			require.True(t, json.Valid(data), "%s: %s", name, data)
		}
	}
}

func readDebugFile(t *testing.T, path string) string {
	t.Helper()
	info, err := os.Stat(path)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o600), info.Mode())
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	return gunzipped(t, data)
}

func gunzipped(t *testing.T, data []byte) string {
	t.Helper()
	r, err := gzip.NewReader(bytes.NewReader(data))
	require.NoError(t, err)
	data, err = io.ReadAll(r)
	require.NoError(t, err)
	return string(data)
}

func (a debugArchive) requireComplete(t *testing.T, servers ...string) {
	t.Helper()
	for _, server := range servers {
		for file, text := range map[string]string{
			"status.json": `"name": "` + server, "metrics.txt": `node="` + server, "server.log": server + ": listening",
			"cpu.pprof": "cpu", "heap.pprof": "inuse_space", "goroutine.pprof": "muster/raftnode",
			"mutex.pprof": "contentions", "mutex-total.pprof": "contentions",
		} {
			require.Contains(t, a["servers/"+server+"/"+file], text, "%s of %s: %s", file, server, a["index.json"])
		}
	}
}

// passOfAJob starts a host and a private job, and returns the pass of its rank.
func (c *Cluster) passOfAJob(t *testing.T) string {
	agent, _ := startHost(t, c, "a")
	c.joined(agent)
	t.Cleanup(func() { agent.Stop() }) // a killed agent would leave its program
	path := filepath.Join(t.TempDir(), "pass")
	c.callerWith("KEY=xyzzy-secret", "OTHER=xyzzy-shell").must(t, "submit", "--private", "--name", "runs", "--secret-env", "KEY",
		"--env", "A=xyzzy-env", "--", "sh", "-c", `printf %s "$MUSTER_TOKEN" >"$0"; echo xyzzy-output; exec sleep 600`, path, "xyzzy-argument")
	c.shows("xyzzy-output", "logs", "runs")
	pass, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(pass)
}

func TestDebug_ArchiveHasNoSecrets(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	// The receiver answers with its secret path instead of HTTP, so the server's error quotes the
	// path.
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		conn, _, err := http.NewResponseController(w).Hijack()
		if err == nil {
			fmt.Fprintln(conn, r.URL.Path)
			_ = conn.Close()
		}
	}))
	t.Cleanup(receiver.Close)
	c := New(t, "--lease", "30s", "--delivery-timeout", "30s", "--log-level", "debug", "--notify", receiver.URL+"/xyzzy-cluster", "--notify-allow", "127.0.0.1,xyzzy.invalid")
	c.must("cluster", "set", "notify-allow=127.0.0.1,xyzzy-2.invalid")
	secret, err := tlsconf.ReadPrivate(tlsconf.UserSecretPath())
	require.NoError(t, err)
	credentials := []string{strings.TrimSpace(secret), c.passOfAJob(t), c.must("access", "add", "ada", "--role", "operator", "--lasting")}
	root := c.callerWith()
	root.refused(t, "xyzzy", "submit", "--wait", "--private", "--", "/xyzzy-command")
	root.refused(t, "xyzzy", "submit", "--wait", "--private", "--notify", receiver.URL+"/xyzzy-job", "--", "sh", "-c", "echo xyzzy-error >&2; exit 3")
	c.must("cordon", "a", "--reason", "pasted "+strings.Join(credentials, " ")+" "+receiver.URL+"/?a=b&c=xyzzy")
	c.shows("not been accepted.*xyzzy", "alarm", "list")

	for _, by := range []person{root, c.callerWith("MUSTER_TOKEN=" + credentials[2])} {
		files := by.debug(t)
		files.requireComplete(t, "n1", "n2", "n3")
		require.Contains(t, files["index.json"], `"missing": []`)
		require.Contains(t, files["hosts.json"], "pasted (hidden)")
		require.Contains(t, files["settings.json"], `"notify": "(hidden)"`)
		require.Contains(t, files["alarms.json"], "notify-allow=(hidden)")
		require.Contains(t, fmt.Sprint(files), "a receiver of events fails")
		for name, text := range files {
			require.NotContains(t, text, "xyzzy", name)
			require.NotContains(t, text, receiver.URL, name)
			for _, credential := range credentials {
				credential, _, _ = strings.Cut(credential, "@")
				require.NotContains(t, text, credential[len(credential)-20:], name)
			}
		}
	}
}

func TestDebug_OnlyForAdministrators(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, "--lease", "30s", "--delivery-timeout", "30s")
	authority := x509.NewCertPool()
	require.True(t, authority.AppendCertsFromPEM([]byte(c.succeeds("access", "ca"))))
	web := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: authority, ServerName: tlsconf.ServerName}, DisableKeepAlives: true}
	send := func(method, target, body string, header http.Header) (int, []*http.Cookie) {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		request, err := http.NewRequestWithContext(ctx, method, target, strings.NewReader(body))
		require.NoError(t, err)
		request.Header = header
		response, err := web.RoundTrip(request)
		require.NoError(t, err)
		defer response.Body.Close()
		_, _ = io.Copy(io.Discard, response.Body)
		return response.StatusCode, response.Cookies()
	}
	address := c.Servers[0].Address
	expect := func(want int, scheme string, header http.Header) {
		t.Helper()
		for _, path := range []string{"log", "pprof/", "pprof/heap", "pprof/allocs", "pprof/mutex", "pprof/goroutine", "pprof/profile?seconds=1"} {
			got, _ := send(http.MethodGet, scheme+"://"+address+"/debug/"+path, "", header)
			require.Equal(t, want, got, path)
		}
	}
	bearer := func(token string) http.Header { return http.Header{"Authorization": {"Bearer " + token}} }
	add := func(line string) string { return c.must(strings.Fields("access add --lasting " + line)...) }

	admin, reader := add("ada --role operator"), add("rob --role reader")
	expect(200, "https", bearer(admin))
	expect(404, "http", bearer(admin))
	expect(401, "https", http.Header{})
	expect(403, "https", bearer(reader))
	expect(403, "https", bearer(add("olga --role operator --team vision")))
	expect(403, "https", bearer(add("ann --role user --team vision")))
	expect(403, "https", bearer(add("gpu --role host")))
	expect(403, "https", bearer(c.passOfAJob(t)))
	expect(403, "https", http.Header{"Authorization": {"Bearer " + admin}, "Sec-Fetch-Site": {"cross-site"}})
	_, cookies := send(http.MethodPost, "https://"+address+"/login", fmt.Sprintf(`{"token": %q}`, admin), http.Header{"Content-Type": {"application/json"}})
	require.Len(t, cookies, 1)
	expect(401, "https", http.Header{"Cookie": {cookies[0].Name + "=" + cookies[0].Value}})
	c.must("access", "revoke", "ada")
	expect(401, "https", bearer(admin))

	files := c.callerWith("MUSTER_TOKEN=" + reader).debug(t)
	require.Contains(t, files["index.json"], "they are for administrators")
	require.NotContains(t, files, "servers/n1/server.log")
}

func TestDebug_WithACertificate(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	corp := tlsconftest.NewAuthority(t)
	c := OneServer(t, "--client-ca", corp.CertFile)
	authority := filepath.Join(t.TempDir(), "ca.pem")
	require.NoError(t, os.WriteFile(authority, []byte(c.succeeds("access", "ca")), 0o600))
	debugAs := func(role string) debugArchive {
		own := corp.Issue(t, time.Hour, "spiffe://corp/"+role)
		c.must("access", "add", role, "--role", role, "--certificate", "spiffe://corp/"+role)
		return c.callerWith().debug(t, "--cert", own.CertFile, "--key", own.KeyFile, "--ca", authority)
	}
	debugAs("operator").requireComplete(t, "n1")
	require.NotContains(t, debugAs("reader"), "servers/n1/heap.pprof")
}

func TestDebug_WithoutALeader(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	admin := c.callerWith("MUSTER_TOKEN=" + c.must("access", "add", "ada", "--role", "operator", "--lasting"))
	c.RequireConverged()
	c.Servers[0].Signal(syscall.SIGSTOP)
	c.Servers[1].Kill()
	c.shows("no leader", "alarm", "list")
	files := c.callerWith().debug(t, "--timeout", "15s")
	files.requireComplete(t, "n3")
	require.Contains(t, files, "hosts.json")
	require.Contains(t, files["alarms.json"], "no-leader")
	require.Regexp(t, `"server": "n1"[^}]*does not answer within`, files["index.json"])
	require.Regexp(t, `"server": "n2"[^}]*does not answer`, files["index.json"])
	c.Servers[0].Kill()
	admin.debug(t, "--node", "n3").requireComplete(t, "n3")

	c.Servers[2].Kill()
	code, _, errs := admin.muster(t, "debug", "--timeout", "1s")
	require.Equal(t, 3, code, errs)
	left, err := os.ReadDir(admin.dir)
	require.NoError(t, err)
	require.Empty(t, left)
}

func TestDebug_OpenCluster(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	anyone := OneServer(t, "--insecure").callerWith("MUSTER_INSECURE=1")
	alias := strings.Replace(anyone.pool.Addresses(), "127.0.0.1", "localhost", 1)
	files := anyone.debug(t, "--servers", alias)
	require.Contains(t, files["index.json"], alias, "the user's address outranks the advertised one")
	require.Contains(t, files["servers/n1/metrics.txt"], "muster_build_info")
	require.Contains(t, files["index.json"], "need a secured cluster")
	for name := range files {
		require.NotRegexp(t, `\.(pprof|log)$`, name)
	}
	anyone.refused(t, "need a secured cluster", "debug", "--profile", "heap")
}

func TestDebug_WritesOnlyWholeNewFiles(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	root := c.callerWith()
	path := filepath.Join(root.dir, "report")
	interrupted := Start(t, "debug", "debug", "--servers", c.Addresses(), "--duration", "1m", path)
	c.Eventually("progress", func() bool { return strings.Contains(interrupted.Log(), "Collecting") })
	interrupted.Signal(syscall.SIGINT)
	require.Equal(t, 130, interrupted.Ended())
	left, err := os.ReadDir(root.dir)
	require.NoError(t, err)
	require.Empty(t, left)

	root.must(t, "debug", "--profile", "cpu", "--duration", "16s", path) // longer than the server's timeout for other routes
	profile := readDebugFile(t, path)
	require.Contains(t, profile, "nanoseconds")
	root.refused(t, "already exists", "debug", path)
	require.Equal(t, profile, readDebugFile(t, path))
	root.refused(t, "cannot create absent/report", "debug", "absent/report")
	root.refused(t, "there is no server n9", "debug", "--node", "n9")
	root.refused(t, "from 1s to 1m", "debug", "--duration", "2m")
	root.refused(t, "give cpu, heap", "debug", "--profile", "cmdline")
}

func TestUpgrade_DebugWithOlderServers(t *testing.T) {
	need.RealTime(t)
	c := releasedCluster(t)
	c.restartWith(c.Servers[0], Binary(t))
	c.callerWith().debug(t).requireComplete(t, "n1", "n2", "n3")
}
