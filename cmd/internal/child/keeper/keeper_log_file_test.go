package keeper

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func copiedTo(file LogFile) func(*Spec) { return func(s *Spec) { s.LogFile = &file } }

func textOrNone(path string) string {
	text, _ := os.ReadFile(path)
	return string(text)
}

func TestLogFile_AttemptsAppend(t *testing.T) {
	need.RealTime(t) // a timeout bounds each write
	t.Parallel()
	dir := t.TempDir()
	setup := func(s *Spec) {
		s.WorkingDirectory, s.Secrets, s.Ulimits = dir, Strings{"sesame"}, &Ulimits{Umask: new(uint32(0o007))}
		s.LogFile = &LogFile{Path: "a/b/out", Heading: "next"}
	}
	require.Empty(t, run(t, "echo open sesame; printf half >&2", setup).end().LogFileError)
	run(t, "", setup, func(s *Spec) { s.Program = "./none" }).end()
	require.Equal(t, "open ***\nhalf\n[muster: next]\n[muster: program \"./none\" was not found on this machine]\n", textOrNone(dir+"/a/b/out"))
	info, err := os.Stat(dir + "/a/b/out")
	require.NoError(t, err)
	require.EqualValues(t, 0o660, info.Mode())

	run(t, "", setup, func(s *Spec) { s.WorkingDirectory += "/none" }).end()
	require.NoDirExists(t, dir+"/none")
}

func TestLogFile_IsSharedByWholeLines(t *testing.T) {
	need.RealTime(t) // a timeout bounds each write
	t.Parallel()
	const program = "yes 0123456789abcdefghij | head -n 300000; printf end"
	path := t.TempDir() + "/out"
	a, b := run(t, program, copiedTo(LogFile{Path: path, Tag: "a "})), run(t, program, copiedTo(LogFile{Path: path, Tag: "b "}))
	a.end()
	b.end()
	lines := map[string]int{}
	for line := range strings.Lines(textOrNone(path)) {
		lines[line]++
	}
	require.Equal(t, map[string]int{"a 0123456789abcdefghij\n": 300000, "b 0123456789abcdefghij\n": 300000, "a end\n": 1, "b end\n": 1}, lines)
}

func TestLogFile_ABadPathStopsNothing(t *testing.T) {
	need.RealTime(t) // a timeout bounds each write
	t.Parallel()
	for why, path := range map[string]func(*testing.T) string{
		"it is no regular file": func(t *testing.T) string {
			fifo := t.TempDir() + "/fifo"
			require.NoError(t, syscall.Mkfifo(fifo, 0o600))
			return fifo
		},
		"file name too long": func(t *testing.T) string { return t.TempDir() + "/" + strings.Repeat("x", 300) },
		errHangs.Error():     func(t *testing.T) string { return need.DeadMount(t) + "/out" },
	} {
		t.Run(why, func(t *testing.T) {
			t.Parallel()
			s := run(t, "head -c 9000000 /dev/zero", copiedTo(LogFile{Path: path(t)}))
			status := s.end()
			require.Equal(t, []any{uint32(0), why, 9000000}, []any{status.Code, status.LogFileError, len(textOrNone(s.spec.Log))})
		})
	}
}

func TestLogFile_RecoversWithoutAnAgent(t *testing.T) {
	need.RealTime(t) // a timeout bounds each write
	t.Parallel()
	path := t.TempDir() + "/out"
	require.NoError(t, os.Mkdir(path, 0o700))
	s := run(t, "head -c 2000000 /dev/zero; while [ -d "+path+" ]; do sleep 0.02; done; echo later", copiedTo(LogFile{Path: path}))
	s.status()
	s.restart(func() {
		require.Eventually(t, func() bool { return len(textOrNone(s.spec.Log)) == 2000000 }, patience, 10*time.Millisecond)
		require.NoError(t, os.Remove(path))
		require.Eventually(t, func() bool { return strings.HasSuffix(textOrNone(path), "later\n") }, patience, 10*time.Millisecond)
	})
	require.Equal(t, "it is no regular file", s.end().LogFileError)
	require.Regexp(t, `^\[muster: \d+ bytes could not be written here`, textOrNone(path))
}

func TestLogFile_HasOnlyTheRightsOfItsUser(t *testing.T) {
	need.RealTime(t) // a timeout bounds each write
	t.Parallel()
	need.Command(t, "run it as root", "chown", "4101", ".")
	home, err := os.MkdirTemp("/tmp", "muster-")
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(home) })
	require.NoError(t, os.Chown(home, 4101, 4101))
	require.NoError(t, os.WriteFile(home+"/roots", nil, 0o600))
	student := func(s *Spec) { s.User, s.WorkingDirectory = &syscall.Credential{Uid: 4101, Gid: 4101}, home }
	require.Equal(t, "permission denied", run(t, "echo x", student, copiedTo(LogFile{Path: "roots"})).end().LogFileError)
	run(t, "echo x", student, copiedTo(LogFile{Path: "logs/out"})).end()
	for _, name := range []string{"logs", "logs/out"} {
		var stat syscall.Stat_t
		require.NoError(t, syscall.Stat(filepath.Join(home, name), &stat))
		require.EqualValues(t, 4101, stat.Uid)
	}
}

// endingsIn returns a log file without the times of its endings.
func endingsIn(path string) string {
	return regexp.MustCompile(`stopped at \S+: `).ReplaceAllString(textOrNone(path), "")
}

func TestLogFile_SaysWhyMusterEndedTheProgram(t *testing.T) {
	need.RealTime(t) // a timeout bounds each write
	t.Parallel()
	const (
		ready = `echo 1 >$DIR/ready; while :; do sleep 0.02; done`
		saves = `exec 2>&-; trap 'printf saved; exit 0' TERM; ` + ready
	)
	cancel := func(s *script, grace time.Duration) {
		s.Explain("canceled")
		s.StopNow(grace)
	}
	for name, c := range map[string]struct {
		program string
		end     func(*script)
		want    string
	}{
		"the first reason follows the output": {saves, func(s *script) {
			cancel(s, patience)
			s.Stop(patience, "later")
		}, "saved\n[muster: canceled]\n"},
		"killed while the agent reloads": {"trap '' TERM; " + ready, func(s *script) {
			cancel(s, 100*time.Millisecond)
			s.restart(func() {})
		}, "[muster: canceled]\n"},
		"by the host": {ready, func(s *script) { s.Stop(patience, "it leaves") }, "[muster: it leaves]\n"},
		"by a shutdown": {ready, func(s *script) {
			status := s.status()
			require.NoError(s.t, syscall.Kill(status.Keeper, syscall.SIGTERM))
			require.NoError(s.t, syscall.Kill(status.Program, syscall.SIGTERM))
		}, "[muster: " + shutDown + "]\n"},
		"by a warning": {ready, func(s *script) { s.Warn(syscall.SIGUSR1) },
			"[muster: the signal that warns of its time limit (--warn) has ended it]\n"},
		"by itself, though a child is left": {
			`(exec 2>&-; trap 'echo 1 >$DIR/ready' TERM; touch $DIR/child; while :; do sleep 0.02; done) &
			until [ -e $DIR/child ]; do sleep 0.02; done`,
			func(s *script) { cancel(s, time.Millisecond) }, "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			path := t.TempDir() + "/out"
			s := run(t, c.program, copiedTo(LogFile{Path: path}))
			s.awaitStart()
			s.file("ready")
			c.end(s)
			s.end()
			require.Equal(t, c.want, endingsIn(path))
			require.NotContains(t, textOrNone(s.spec.Log), "muster")
		})
	}
}

func TestLogFile_SharersWriteOneEnding(t *testing.T) {
	need.RealTime(t) // a timeout bounds each write
	t.Parallel()
	path, sharing := t.TempDir()+"/out", &LogFileSharing{Dir: t.TempDir() + "/endings", Key: 1 << 61}
	start := func(file LogFile) *script {
		file.Path, file.Sharing = path, sharing
		s := run(t, `exec 2>&-; trap 'echo saved; exit 0' TERM; echo 1 >$DIR/ready; while :; do sleep 0.02; done`, copiedTo(file))
		s.awaitStart()
		s.file("ready")
		return s
	}
	stop := func(s *script, why string) {
		s.Explain(why)
		s.StopNow(patience)
		status := s.end()
		require.True(t, status.Ordered && !status.HostFault, "an explanation blames no host")
	}
	a, b, placeholder := start(LogFile{Tag: "a "}), start(LogFile{Tag: "b "}), start(LogFile{Tag: "c ", NoEnding: true})
	stop(a, "a hangs")
	a = start(LogFile{Tag: "a ", Heading: "next"})
	stop(a, "canceled")
	stop(b, "canceled")
	stop(placeholder, "unheard")
	require.Equal(t, "a saved\n[muster: a hangs]\na [muster: next]\na saved\nb saved\nc saved\n[muster: canceled]\n", endingsIn(path))
	left, _ := filepath.Glob(sharing.Dir + "/*")
	require.Equal(t, []string{sharing.Dir + "/locks"}, left)
}

func TestLogFile_EndsWithTheReasonOfAJoinedProgram(t *testing.T) {
	need.RealTime(t) // a timeout bounds each write
	t.Parallel()
	const file = `"${TORCHELASTIC_ERROR_FILE%/*}/progress.stop"`
	for program, want := range map[string]string{
		`printf 'canceled:\nopen sesame' >` + file + `; echo saved`: "saved\n[muster: canceled: open ***]\n",
		`ln -s /etc/passwd ` + file:                                 "",
		`mkfifo ` + file:                                            "",
	} {
		path := t.TempDir() + "/out"
		run(t, program, copiedTo(LogFile{Path: path}), func(s *Spec) { s.Secrets = Strings{"sesame"} }).end()
		require.Equal(t, want, endingsIn(path), program)
	}
}
