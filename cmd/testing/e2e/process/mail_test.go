package process

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/scratch"
	"muster/cmd/testing/need"
)

// mailRelay is a real SMTP server on loopback. Its directory has the files of testdata/relay.py.
type mailRelay struct {
	*batchUser
	flags []string // for servers
}

type mailMessage struct {
	To, Subject, Text string
	Headers           []string
}

func startMailRelay(t *testing.T, scheme string) mailRelay {
	need.Command(t, "install python3-aiosmtpd", need.DebianPython, "-c", "import aiosmtpd")
	need.Command(t, "install openssl", "openssl", "version")
	r := mailRelay{batchUser: &batchUser{Cluster: &Cluster{t: t}, dir: t.TempDir()}}
	openssl := exec.Command("openssl", strings.Fields("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 "+
		"-subj /CN=relay -addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out cert.pem")...)
	openssl.Dir = r.dir
	require.NoError(t, openssl.Run())
	require.NoError(t, os.WriteFile(filepath.Join(r.dir, "password"), []byte("open sesame\n"), 0o600))
	free, err := scratch.FreeAddresses(1)
	require.NoError(t, err)
	address := free[0]
	_, port, _ := net.SplitHostPort(address)
	startBinary(t, need.DebianPython, "relay", absolutePath(t, "testdata/relay.py"), r.dir, port, scheme)
	r.flags = []string{
		"--mail-relay", scheme + "://muster@" + address, "--mail-password-file", filepath.Join(r.dir, "password"),
		"--mail-ca", filepath.Join(r.dir, "cert.pem"), "--mail-from", "Muster <muster@example.org>", "--mail-domains", "example.org,cs.example.org",
	}
	return r
}

// await returns all messages about a job, once one of them has some news in its subject.
func (r mailRelay) await(u *batchUser, job, news string) (found []mailMessage) {
	u.t.Helper()
	u.Eventually(fmt.Sprintf("a mail that job %s %s", job, news), func() (hasNews bool) {
		found = nil
		for line := range strings.Lines(r.read("messages")) {
			var m mailMessage
			if json.Unmarshal([]byte(line), &m) == nil && strings.Contains(m.Subject, "("+job) {
				found = append(found, m)
				hasNews = hasNews || strings.Contains(m.Subject, news)
			}
		}
		return hasNews
	})
	return found
}

func TestMail(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	relay := startMailRelay(t, "smtp")
	p := newBatchPool(t, 1, append(relay.flags, patientLease...)...)
	ann := func(t *testing.T) *batchUser {
		u := p.user(t)
		u.logIn("ann")
		return u
	}
	t.Run("a failure says what explain says, and no secret", func(t *testing.T) {
		u := ann(t)
		u.sh(`KEY=very-secret-key muster submit --name crash --mail-type begin,FAIL --secret-env KEY -- sh -c 'echo "no shard for $KEY"; exit 3'`)
		got := relay.await(u, "crash", "with exit code 3")
		require.Len(t, got, 2)
		require.Contains(t, got[0].Subject, "has started")
		require.Equal(t, "ann@example.org", got[1].To)
		require.Contains(t, got[1].Text, "no shard for")
		require.NotContains(t, got[0].Text+got[1].Text, "very-secret-key")

		u.sh("muster submit --name upstream -- sleep 1000")
		u.sh("muster submit --name downstream --after upstream --mail-type FAIL -- true; muster cancel upstream")
		relay.await(u, "downstream", "has not started, since its dependency")
	})
	t.Run("a private job is not quoted", func(t *testing.T) {
		u := ann(t)
		u.sh(`muster submit --name hidden --private --mail-type END -- sh -c 'echo patient 17; exit 1'`)
		require.NotContains(t, relay.await(u, "hidden", "has failed")[0].Text, "patient")
	})
	t.Run("an array sends one mail, and its name adds no header", func(t *testing.T) {
		u := ann(t)
		u.sbatch(`-a 0-2 -J $'sweep\r\nBcc: x@evil.test' --mail-type=END,ARRAY_TASKS --mail-user=bob@CS.example.org`,
			"#!/bin/sh\necho task $SLURM_ARRAY_TASK_ID; [ $SLURM_ARRAY_TASK_ID != 1 ]")
		got := relay.await(u, "sweep", "has failed")
		require.Len(t, got, 1)
		require.Equal(t, "bob@cs.example.org", got[0].To)
		require.Contains(t, got[0].Text, "task 1")
		require.NotContains(t, got[0].Headers, "Bcc")
	})
	t.Run("FAIL covers a hang", func(t *testing.T) {
		u := ann(t)
		u.sh("muster submit --name stuck --mail-type FAIL --hang-after 1s,start=1s --on-hang report -- sleep 1000")
		require.Contains(t, relay.await(u, "stuck", "hangs")[0].Text, "rank 0")
		u.sh("muster cancel stuck")
	})
	t.Run("other domains", func(t *testing.T) {
		u := ann(t)
		code, _, errs := u.try("muster submit --mail-type END --mail-user x@example.org.evil.test -- true")
		require.NotZero(t, code)
		require.Contains(t, errs, "set --mail-user to an address at example.org or cs.example.org")
		require.Contains(t, u.sh("sbatch --mail-type END --mail-user x@evil.test --wrap true 2>&1"), "the job sends no mail")
	})
	t.Run("an endless file of authorities is refused", func(t *testing.T) {
		code, _, errs := ann(t).try("muster server --check --data-dir data --listen 127.0.0.1:7380 " +
			"--mail-relay smtp://localhost --mail-from muster@example.org --mail-domains example.org --mail-ca /dev/zero")
		require.NotZero(t, code)
		require.Contains(t, errs, "--mail-ca: read /dev/zero: the file has more than")
	})
	t.Run("a refused address does not stop the others", func(t *testing.T) {
		u := ann(t)
		u.sh("muster submit --name pair --mail-type END --mail-user unknown,bob -- true")
		require.Equal(t, "bob@example.org", relay.await(u, "pair", "has completed")[0].To)
	})
	t.Run("a hanging relay delays no job, and the next leader sends the mail", func(t *testing.T) {
		u := ann(t)
		relay.write("hangs", "")
		u.sbatch("--wait -J first --mail-type END", "#!/bin/sh\ntrue")
		u.Eventually("the mail reaches the relay", func() bool { return relay.read("reached") != "" })
		u.sbatch("--wait -J second --mail-type END", "#!/bin/sh\ntrue")
		p.Leader().Kill()
		require.NoError(t, os.Remove(filepath.Join(relay.dir, "hangs")))
		require.Len(t, relay.await(u, "second", "has completed"), 1)
		require.Len(t, relay.await(u, "first", "has completed"), 1)
	})
}

func TestMail_OverTLSAfterAWrongPassword(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	relay := startMailRelay(t, "smtps")
	relay.write("password", "wrong")
	u := batchPoolOn(t, OneServer(t, relay.flags...), 1).user(t)
	u.sh("muster submit --name late --mail-type END --mail-user ann -- true")
	u.Eventually("an alarm", func() bool {
		_, out, _ := u.try("muster status")
		return strings.Contains(out, "the mail relay has not accepted mail") && strings.Contains(out, "535")
	})
	relay.write("password", "open sesame")
	require.Len(t, relay.await(u, "late", "has completed"), 1)
}
