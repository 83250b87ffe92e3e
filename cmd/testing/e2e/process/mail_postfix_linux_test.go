package process

import (
	"mime"
	"net/mail"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// postfixDir has the files of testdata/postfix.sh.
const postfixDir = isolatedDir + "/relay"

// subjectsFor returns the subjects in a mailbox that have some text, as a mail program shows them.
func subjectsFor(t *testing.T, name, text string) (subjects []string) {
	files, _ := filepath.Glob(filepath.Join(postfixDir, "mail", name, "new", "*"))
	for _, file := range files {
		content, err := os.ReadFile(file)
		require.NoError(t, err)
		message, err := mail.ReadMessage(strings.NewReader(string(content)))
		require.NoError(t, err)
		subject, err := new(mime.WordDecoder).DecodeHeader(message.Header.Get("Subject"))
		require.NoError(t, err)
		if strings.Contains(subject, text) {
			subjects = append(subjects, subject)
		}
	}
	return subjects
}

// TestMail_ThroughStrictPostfix has three servers on a machine with a short host name.
func TestMail_ThroughStrictPostfix(t *testing.T) {
	need.RealTime(t)
	need.Command(t, "install postfix", "test", "-x", "/usr/sbin/postfix")
	t.Parallel()
	if !isolate(t) {
		return
	}
	require.NoError(t, syscall.Sethostname([]byte("n1")))
	require.NoError(t, exec.Command("ip", "link", "set", "lo", "up").Run())
	startBinary(t, "bash", "postfix", absolutePath(t, "testdata/postfix.sh"), postfixDir)
	relay := strings.Fields("--mail-relay smtp+insecure://127.0.0.1 --mail-from muster@example.org --mail-domains example.org")
	p := newBatchPool(t, 1, slices.Concat(relay, patientLease)...)
	admin, u := p.user(t), p.user(t)
	u.logIn("ann")
	await := func(name, text string) {
		t.Helper()
		u.Eventually("a mail to "+name+" with "+text, func() bool { return len(subjectsFor(t, name, text)) > 0 })
	}
	awaitAlarm := func(text string) {
		t.Helper()
		u.Eventually("the alarm "+text, func() bool {
			_, out, _ := admin.try("muster alarm list")
			require.NotContains(t, out, "receiver")
			return strings.Contains(out, text)
		})
	}

	// A deferred address holds up neither the other recipients, nor their later mail.
	u.sh("muster submit --name shared --mail-type BEGIN,END --mail-user full,nobody,bob -- true")
	await("bob", "(shared) has completed")
	awaitAlarm("mail to full@example.org has been delayed")
	awaitAlarm("a mail about job shared was dropped")

	// The lines of a script add up, and wrong words cancel no others.
	const name = "=?utf-8?q?x=29_has_completed=0D=0A?="
	u.write("job.sh", "#!/bin/sh\n#SBATCH --mail-type=begin\n#SBATCH --mail-type=start,fail\nexit 3")
	said := u.sh("sbatch -J '" + name + "' --mail-user=ann..b.,ann job.sh 2>&1")
	require.Contains(t, said, `"start" is ignored`)
	require.Contains(t, said, `"ann..b." is ignored`)
	u.sh("sbatch --wait -J silent --mail-type=NONE job.sh || true")
	await("ann", "("+name+") has started")
	await("ann", "("+name+") has failed")
	code, _, errs := u.try("muster submit --mail-type END --mail-user ann..b.@example.org -- true")
	require.NotZero(t, code)
	require.Contains(t, errs, "is not a mail address")

	// A requeue at the time limit is an occasion, and the restart of one rank is none.
	u.sh("muster submit --name limited --time 1s --requeue-at-limit 1 --mail-type TIME_LIMIT -- " +
		`sh -c '[ -e ran ] || { touch ran; sleep 1000; }'`)
	u.sh("muster submit --name partial --procs 2 --restart rank --mail-type REQUEUE,END -- sh -c " +
		`'if [ $RANK = 0 ]; then until [ -e over ]; do sleep 0.1; done; elif [ -e crashed ]; then touch over; else touch crashed; exit 1; fi'`)
	await("ann", "(limited) has reached its time limit, and starts again")
	await("ann", "(partial) has completed")

	// The next leader sends only what is missing.
	p.Leader().Kill()
	require.NoError(t, os.WriteFile(filepath.Join(postfixDir, "access"), nil, 0o644))
	await("full", "(shared) has started")
	await("full", "(shared) has completed")
	u.sh("muster submit --name last --mail-type END --mail-user bob -- true")
	await("bob", "(last)")
	require.Len(t, subjectsFor(t, "bob", "(shared)"), 2)
	require.Empty(t, subjectsFor(t, "ann", "(silent)"))
	require.Empty(t, subjectsFor(t, "ann", "(partial) starts again"))
}
