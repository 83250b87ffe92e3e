package slurm

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestReadScript_NotesWhatItDoesNotRead(t *testing.T) {
	const stray = "j:2: this line has no effect as #MUSTER"
	for text, want := range map[string]string{
		"set -e\n#MUSTER --private\n#MUSTER --priority 1": "j:3: this line and 1 more have no effect as #MUSTER",
		"\t#MUSTER --private":                             stray,
		"\u00a0#MUSTER --private":                         stray,
		"\ufeff#MUSTER --private":                         stray,
		"# MUSTER --private":                              stray,
		"#muster --private":                               stray,
		"#SBATCH -N2 #MUSTER --private":                   stray,
		"#MUSTER --preemptible #MUSTER --private":         stray,
		"true\n#SBATCH -N2":                               "j:3: this line has no effect as #SBATCH",
		"#SBATCH --container-image=a.org#b":               `j:2: the # after "--container-image=a.org" starts a comment`,
		"cat <<E\n#!/bin/sh\nE\n#MUSTER --private":        "j:5: this line has no effect",

		"#MUSTER --private # caf\xe9\n#SBATCH -J é":   "",
		"##MUSTER --private\n# #MUSTER --private":     "",
		"# muster submit --private\n# SBATCH -N2":     "",
		"sbatch <<E\n#!/bin/sh\n#MUSTER --private\nE": "",
	} {
		script, err := ReadScript("j", "#!/bin/sh\n"+text)
		require.NoError(t, err, text)
		if want == "" {
			assert.Empty(t, script.Notes, text)
		} else if assert.Len(t, script.Notes, 1, text) {
			assert.Contains(t, script.Notes[0], want)
		}
	}
}

func TestReadSize_HostFiles(t *testing.T) {
	path := filepath.Join(t.TempDir(), "hosts")
	for text, want := range map[string]string{
		"# b is back\na\n":              "a",
		"a#b\r\nc # caf\xe9\rd":         "a c d",
		"\xff\xfe#\x00b\x00\n\x00a\x00": "a",
		"":                              "",
		"\ufeff\n# none\n":              "",
	} {
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		for _, option := range []string{"nodefile", "nodelist", "exclude"} {
			size, err := ReadSize(Settings{{Option: SbatchOptions().Named(option), Value: path}})
			require.NoError(t, err)
			assert.Equal(t, want, strings.Join(append(size.Hosts, size.Excluded...), " "), text)
			assert.Equal(t, want == "", len(size.HostNotes()) == 1, text)
		}
	}
	_, err := ReadSize(settingsOf(t, "-x caf\xe9"))
	require.ErrorContains(t, err, "not UTF-8")
}
