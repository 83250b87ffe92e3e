package parse

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/stretchr/testify/require"
)

func TestYAMLMapping_AsEditorsSaveIt(t *testing.T) {
	const clean = "data-dir: a\u00a0b\npeers:\n  - n1\n  - n2\n"
	wide, err := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune("\ufeff"+clean)))
	require.NoError(t, err)
	for name, text := range map[string]string{
		"clean":           clean,
		"byte order mark": "\ufeff" + clean,
		"UTF-16":          string(wide),
		"CR LF":           strings.ReplaceAll(clean, "\n", "\r\n"),
		"markers":         "---\n" + clean + "---\n",
	} {
		path := filepath.Join(t.TempDir(), "server.yaml")
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		nodes, err := YAMLMapping(path)
		require.NoError(t, err, name)
		var got []string
		for _, node := range nodes {
			text, _ := FlagText(node)
			got = append(got, text)
		}
		require.Equal(t, []string{"data-dir", "a\u00a0b", "peers", "n1,n2"}, got, name)
	}
}

func TestYAMLMapping_ErrorsNameTheLine(t *testing.T) {
	for text, want := range map[string]string{
		"```yaml\nnode: n1\n```\n":  "line 1 is a Markdown code fence",
		"node: n1\n\n  ```\nx":      "line 3 is a Markdown code fence",
		"\tnode: n1\n":              "yaml: line 1: found character",
		"node:\u00a0n1\n":           "line 1: YAML does not read the no-break space U+00A0",
		"peers:\r\n \u00a0- n1\r\n": "line 2: YAML does not read the no-break space U+00A0",
		"peers:\n  -\u00a0n1\n":     "line 2: YAML does not read the no-break space U+00A0",
		"node: n1\n# caf\xe9\n":     "line 2 is not UTF-8",
		"node: a: b\n":              "yaml: line 1: mapping values",
		"node: n1\nlisten: a: b\n":  "yaml: line 2: mapping values",
	} {
		path := filepath.Join(t.TempDir(), "server.yaml")
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		_, err := YAMLMapping(path)
		require.ErrorContains(t, err, want, text)
	}
}
