package container

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSourceScripts(t *testing.T) {
	for _, test := range []struct {
		script, trouble string
		timeout         time.Duration
		want            []string
	}{
		{"source $HOME/activate; cd /; echo noise; cat; sleep 1000 &", "^$", time.Minute, []string{"A=two\nlines 0"}},
		{"export A=1; missing-tool", "say: .*missing-tool", time.Minute, []string{"A=1"}},
		{"export A=1; echo why >&2; exit", "only the plain.*has exited: why", time.Minute, nil},
		{"export A=1; sleep 1000", "only the plain.*more than 50ms", 50 * time.Millisecond, nil},
	} {
		dir := t.TempDir()
		for name, text := range map[string]string{
			"90-environment.sh": test.script, "99-base.sh": "export B=1", "activate": "export A=\"two\nlines $(echo 0)\"",
		} {
			require.NoError(t, os.WriteFile(dir+"/"+name, []byte(text), 0o644))
		}
		for _, shell := range []string{"/bin/sh", shellIn("/")} {
			set, trouble := sourceScripts(shell, dir, []string{"PATH=" + defaultPath, "HOME=" + dir}, test.timeout)
			require.Equal(t, test.want, set, trouble)
			require.Regexp(t, test.trouble, trouble)
		}
	}
}
